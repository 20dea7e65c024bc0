-- Raises the fencing token of a lease on a plain key, for a quorum (see `../raise.lua`).
--
-- Key: the lock key
-- Arguments:
--   1  the lease id
--   2  the token, in 16 digits
-- Replies:
--   RAISE_DONE
--   RAISE_LOST
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `../mod.rs`). Names from other files:
--   ../hold.lua     is_held
--   companions.lua  store_token
--   value.lua       find_lease, format_value

local key = KEYS[1]
local token = ARGV[2]

local value = redis.call('MGET', key)[1]
local lease = find_lease(key, value, ARGV[1])
if not is_held(lease) then return {{RAISE_LOST}} end

if lease.token < token then
  lease.token = token
  redis.call('SET', key, format_value(lease, lease.hold, '{{STATE_HELD}}'), 'KEEPTTL')
  store_token(key, token, redis.call('PTTL', key))
end
return {{RAISE_DONE}}
