-- Revokes the lease on a plain key.
--
-- Keys:
--   1  the lock key
-- Arguments (as in `../revoke.lua`; the others are ignored):
--   3  the channel for revocations
--   4  the token that the lease must have, or empty for any
-- Replies:
--   {how much longer the lease would have lasted, its id}
--   {0} if the key is free, or has no lease with that token
--   the error `FOREIGN <key>`

local key = KEYS[1]
local value = redis.call('MGET', key)[1]
local id, token, _, _, state = string.match(value or '', LEASE_PATTERN)

if ARGV[4] ~= '' and tonumber(token or '') ~= tonumber(ARGV[4]) then return { 0 } end

-- A foreign value is never deleted, since it may not be a lock at all.
if not id then
  if redis.call('TYPE', key).ok == 'none' then return { 0 } end
  return redis.error_reply('FOREIGN ' .. key)
end

-- If the Cluster slot is migrating, this read fails before anything is written.
local tombstone_key = companion_prefix(key) .. ':gone:' .. id
redis.call('GET', tombstone_key)

-- The holder may miss the message. A greater token makes reclaims fail for as long as it may
-- consider the lease valid, or its manifest may list it.
local remaining_ms = math.max(redis.call('PTTL', key), 0)
store_token(key, string.format('%016d', token + 1), remaining_ms + to_ms({{max_prepublished_ttl}}))
redis.call('DEL', key)

-- The next lease replaces that token, so the tombstone has to last as long. The state doubles as
-- its value: only a lease that was released into its minimum hold counts as released.
redis.call('SET', tombstone_key, state,
  'PX', remaining_ms + to_ms({{max_prepublished_ttl}} + {{tombstone_ttl}}))

announce_revocation(ARGV[3], id)
return { remaining_ms * 1000, id }
