-- Raises the fencing token of a lease on a plain key, for a quorum (see `../raise.lua`).
--
-- Keys:
--   1  the lock key
-- Arguments:
--   1  the lease id
--   2  the token, in 16 digits
-- Replies:
--   RAISE_DONE
--   RAISE_LOST

local key = KEYS[1]
local token = ARGV[2]

local value = redis.call('MGET', key)[1]
local stored_id, stored_token, _, _, state = string.match(value or '', LEASE_PATTERN)
if stored_id ~= ARGV[1] or state ~= '{{STATE_HELD}}' then return {{RAISE_LOST}} end

if stored_token < token then
  redis.call('SET', key,
    stored_id .. ' ' .. token .. string.sub(value, {{ID_LEN}} + 1 + {{TIME_LEN}} + 1), 'KEEPTTL')
  store_token(key, token, redis.call('PTTL', key))
end
return {{RAISE_DONE}}
