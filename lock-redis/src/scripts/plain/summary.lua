-- Summarizes plain keys, in the format of `../summary.lua`.
--
-- Keys:
--   1..n  the lock keys
-- Reply: {now, summaries...}, with one of these for each key:
--   SUMMARY_NONE
--   {the lease, 0, 0, 0}

local reply = { now }
local values = redis.call('MGET', unpack(KEYS))

for i, key in ipairs(KEYS) do
  local lease = describe_lease(key, values[i])
  reply[i + 1] = lease and { lease, 0, 0, 0 } or {{SUMMARY_NONE}}
end
return reply
