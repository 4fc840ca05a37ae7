-- wrk script for loads.py. Arguments: KIND NAME_PATTERN NAME_COUNT QUERY RUN_ID.
-- KIND is single, batch or key.
-- Requests vary their counter name and a header, so that no server can cache them.

local BATCH_SIZE = 100
local request_number = 0
local batches = {}
local kind, name_pattern, name_count, query, run_id

function init(args)
  kind, name_pattern, name_count, query = args[1], args[2], tonumber(args[3]), args[4]
  run_id = args[5]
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
    headers["Idempotency-Key"] = run_id .. request_number
  end
  local name = name_pattern:format(request_number % name_count)
  return wrk.format("POST", "/increment/" .. name .. query, headers)
end

function done(summary, latency)
  local errors = summary.errors.status + summary.errors.read + summary.errors.timeout
  print("RESULT", summary.requests, summary.duration, latency:percentile(99), errors)
end
