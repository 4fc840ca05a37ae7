-- wrk script for servers.py. Arguments: KIND RUN_ID HOME_REPLICA.
-- Requests vary their counter name and a header, so that no server can cache them.

local thread_count = 0
local number = 0
local kind, client_id, home, batch

function setup(thread)
  thread_count = thread_count + 1
  thread:set("thread_id", thread_count)
end

function init(args)
  kind, home = args[1], args[3]
  client_id = string.format("%s%08x", args[2], thread_id)
  local entries = {}
  for index = 1, 100 do
    entries[index] = string.format('"name%d": 1', index)
  end
  batch = "{" .. table.concat(entries, ", ") .. "}"
end

function request()
  number = number + 1
  local headers = {["X-Request-Id"] = number}
  if kind == "batch" then
    return wrk.format("POST", "/increments", headers, batch)
  elseif kind == "key" then
    headers["Idempotency-Key"] = client_id .. number
  elseif kind == "session" then
    headers["Idempotency-Key"] =
      string.format("session:%s/%s/%d/%d", client_id, home, number, os.time())
  end
  local query = wrk.path:sub(2)
  return wrk.format("POST", "/increment/name" .. number % 1000 .. query, headers)
end

function done(summary, latency)
  local errors = summary.errors.status + summary.errors.read + summary.errors.timeout
  print("RESULT", summary.requests, summary.duration, latency:percentile(99), errors)
end
