-- wrk script for servers.py. Arguments: KIND RUN_ID [HOME_REPLICA].
-- KIND is plain, batch, key or session. Only sessions need HOME_REPLICA.
-- Requests vary their counter name and a header, so that no server can cache them.

local thread_count = 0
local request_number = 0
local kind, client_id, home_replica, batch

function setup(thread)
  thread_count = thread_count + 1
  thread:set("thread_id", thread_count)
end

function init(args)
  kind = args[1]
  local run_id = args[2]
  home_replica = args[3]
  client_id = string.format("%s%08x", run_id, thread_id)
  local entries = {}
  for index = 1, 100 do
    entries[index] = string.format('"name%d": 1', index)
  end
  batch = "{" .. table.concat(entries, ", ") .. "}"
end

function request()
  request_number = request_number + 1
  local headers = {["X-Request-Id"] = request_number}
  if kind == "batch" then
    return wrk.format("POST", "/increments", headers, batch)
  elseif kind == "key" then
    headers["Idempotency-Key"] = client_id .. request_number
  elseif kind == "session" then
    headers["Idempotency-Key"] =
      string.format("session:%s/%s/%d/%d", client_id, home_replica, request_number, os.time())
  end
  local query = wrk.path:sub(2) -- the path is "/" followed by the query string
  return wrk.format("POST", "/increment/name" .. request_number % 1000 .. query, headers)
end

function done(summary, latency)
  local errors = summary.errors.status + summary.errors.read + summary.errors.timeout
  print("RESULT", summary.requests, summary.duration, latency:percentile(99), errors)
end
