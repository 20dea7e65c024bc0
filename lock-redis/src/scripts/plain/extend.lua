-- Extends a batch of leases on plain keys. It never shortens one.
--
-- Keys:
--   i       the lock key of lease i
-- Arguments:
--   2i - 1  its id
--   2i      its new TTL
-- Reply: {now, outcomes...}, with one of these for each lease:
--   EXTEND_DONE
--   EXTEND_LOST

local reply = { now }
local values = redis.call('MGET', unpack(KEYS))

for i, key in ipairs(KEYS) do
  local stored_id, token, _, _, state = string.match(values[i] or '', LEASE_PATTERN)
  local is_held = stored_id == ARGV[2 * i - 1] and state == '{{STATE_HELD}}'

  if is_held then
    local ttl_ms = math.max(to_ms(ARGV[2 * i]), redis.call('PTTL', key))
    redis.call('PEXPIRE', key, ttl_ms)
    -- The last token must outlive the lease, however often that is renewed.
    store_token(key, token, ttl_ms)
  end
  reply[i + 1] = is_held and {{EXTEND_DONE}} or {{EXTEND_LOST}}
end
return reply
