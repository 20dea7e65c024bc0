-- Raises the fencing token of an exclusive lease, and with it all later tokens of the key. A lock
-- on a majority of servers writes its greatest token back to them, so that the next majority
-- can't grant a lower one.
--
-- The record is not parsed: `{{token}}` expands to the first and last index of that column.
--
-- Key: the record of the lock key (see `record.lua`)
-- Arguments:
--   1  the lease id
--   2  the token, in 16 digits
-- Replies:
--   RAISE_DONE
--   RAISE_LOST  the lease has ended
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua  now
--   hold.lua   is_held

local sub = string.sub
local key, id, token = KEYS[1], ARGV[1], ARGV[2]

local stored = redis.pcall('GET', key)
local is_record = type(stored) == 'string' and sub(stored, 1, {{first flag - 1}}) == '{{MAGIC}} '
if not is_record or sub(stored, {{id}}) ~= id then return {{RAISE_LOST}} end

local lease = {
  granted = tonumber(sub(stored, {{granted}})),
  expiry = tonumber(sub(stored, {{expiry}})),
  hold = string.match(stored, '^%w+', {{first hold}}),
}
if not is_held(lease) or lease.expiry <= tonumber(now) then return {{RAISE_LOST}} end

-- Tokens have a fixed width, so they compare as strings. The offset of `SETRANGE` starts at 0.
if sub(stored, {{token}}) < token then redis.call('SETRANGE', key, {{first token - 1}}, token) end
return {{RAISE_DONE}}
