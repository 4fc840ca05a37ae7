-- wrk script for loads.py. Arguments: KIND NAME_PATTERN NAME_COUNT QUERY RUN_ID [HOME_REPLICA].
-- KIND is single, batch, key or session. Only sessions need HOME_REPLICA.
-- Requests vary their counter name and a header, so that no server can cache them.

local BATCH_SIZE = 100
local thread_count = 0
local request_number = 0
local batches = {}
local kind, name_pattern, name_count, query, client_id, home_replica

function setup(thread)
  thread_count = thread_count + 1
  thread:set("thread_id", thread_count)
end

function init(args)
  kind, name_pattern, name_count, query = args[1], args[2], tonumber(args[3]), args[4]
  client_id = string.format("%s%08x", args[5], thread_id)
  home_replica = args[6]
  for first = 0, name_count - 1, BATCH_SIZE do
    local entries = {}
    for index = 1, BATCH_SIZE do
      entries[index] = '"' .. name_pattern:format(first + index - 1) .. '": 1'
    end
    table.insert(batches, "{" .. table.concat(entries, ", ") .. "}")
  end
end

function request()
  request_number = request_number + 1
  local headers = {["X-Request-Id"] = request_number}
  if kind == "batch" then
    return wrk.format("POST", "/increments", headers, batches[request_number % #batches + 1])
  elseif kind == "key" then
    headers["Idempotency-Key"] = client_id .. request_number
  elseif kind == "session" then
    headers["Idempotency-Key"] =
      string.format("session:%s/%s/%d/%d", client_id, home_replica, request_number, os.time())
  end
  local name = name_pattern:format(request_number % name_count)
  return wrk.format("POST", "/increment/" .. name .. query, headers)
end

function done(summary, latency)
  local errors = summary.errors.status + summary.errors.read + summary.errors.timeout
  print("RESULT", summary.requests, summary.duration, latency:percentile(99), errors)
end
