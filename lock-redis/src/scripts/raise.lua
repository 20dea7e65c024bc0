-- Raises the fencing token of an exclusive lease, and with it all later tokens of the key. A quorum
-- writes its greatest token back like this, so that the next majority can't grant a lower one.
--
-- Keys:
--   1  the record
-- Arguments:
--   1  the lease id
--   2  the token, in 16 digits
-- Replies:
--   RAISE_DONE
--   RAISE_LOST

local sub = string.sub
local stored = redis.pcall('GET', KEYS[1])

local lease = type(stored) == 'string'
  and sub(stored, 1, {{first flag - 1}}) == '{{MAGIC}} '
  and sub(stored, {{id}}) == ARGV[1]
  and {
    granted = tonumber(sub(stored, {{granted}})),
    expiry = tonumber(sub(stored, {{expiry}})),
    hold = string.match(stored, '^%w+', {{first hold}}),
  }
if not is_held(lease) or lease.expiry <= tonumber(now) then return {{RAISE_LOST}} end

if sub(stored, {{token}}) < ARGV[2] then
  redis.call('SETRANGE', KEYS[1], {{first token - 1}}, ARGV[2])
end
return {{RAISE_DONE}}
