-- Revokes the lease on a plain key, notifies its holder, and keeps it from being restored.
--
-- Key: the lock key, which other libraries lock too (`value.lua` has its format)
-- Arguments (as in `../revoke.lua`; the others are ignored):
--   3  the channel for revocations
--   4  the token that the lease must have, or empty for any
-- Replies:
--   {how much longer the lease would have lasted, its id}
--   {0} if the key is free, or has no lease with that token
--   the error `FOREIGN <key>` if another library or application has written the value
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `../mod.rs`). Names from other files:
--   companions.lua  companion_prefix, to_ms, store_token
--   value.lua       LEASE_PATTERN
--   announce.lua    announce_revocation

local key, channel, only_token = KEYS[1], ARGV[3], ARGV[4]

-- `MGET`, unlike `GET`, does not fail on a value of another type.
local value = redis.call('MGET', key)[1]
local id, token, _, _, state = string.match(value or '', LEASE_PATTERN)

local has_other_token = only_token ~= '' and tonumber(token or '') ~= tonumber(only_token)
if has_other_token then return { 0 } end

-- A foreign value is never deleted, since it may not be a lock at all.
if not id then
  if redis.call('TYPE', key).ok == 'none' then return { 0 } end
  return redis.error_reply('FOREIGN ' .. key)
end

-- If the Cluster slot is migrating, this otherwise useless read fails before anything is written.
local tombstone_key = companion_prefix(key) .. ':gone:' .. id
redis.call('GET', tombstone_key)

-- The holder may miss the announcement. After a data loss, it or its peers would then reclaim
-- (restore) the lease, up to `{{max_prepublished_ttl}}` after its expiry. A greater token makes
-- that fail.
local remaining_ms = math.max(redis.call('PTTL', key), 0)
local greater_token = string.format('%016d', token + 1)
store_token(key, greater_token, remaining_ms + to_ms({{max_prepublished_ttl}}))
redis.call('DEL', key)

-- The next lease replaces that token, so a tombstone has to reject the id for just as long. A lease
-- that was already released, and had only its minimum hold left, still counts as released.
local tombstone = state == '{{STATE_ON_HOLD}}' and '{{TOMBSTONE_RELEASED}}' or '{{TOMBSTONE_ENDED}}'
redis.call('SET', tombstone_key, tombstone,
  'PX', remaining_ms + to_ms({{max_prepublished_ttl}} + {{tombstone_ttl}}))

announce_revocation(channel, id)
return { remaining_ms * 1000, id }
