-- Reads, writes or deletes a value of `FencedRedis`, unless a newer holder has accessed it.
--
-- A fence is the greatest fencing token that has accessed the value, with the owner of that token.
-- An access with a lower token, or with the same token and another owner, is stale.
--
-- Keys:
--   1  a hash with these fields:
--        token, owner        the fence of all leases
--        alone, alone_owner  the fence of exclusive leases only, whose holders are alone
--        value               the user's data
-- Arguments:
--   1  the fencing token
--   2  its owner
--   3  ACCESS_READ, ACCESS_WRITE or ACCESS_DELETE
--   4  the value to write
--   5  ACCESS_SHARED if the lease is shared, otherwise empty
-- Replies:
--   {FENCED_DONE, the value before this access}
--   {FENCED_STALE, the newer token}
--   {FENCED_FUTURE_TOKEN, now}
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua  now

local key = KEYS[1]
local token_text, owner, access, new_value = ARGV[1], ARGV[2], ARGV[3], ARGV[4]
local is_shared = ARGV[5] == '{{ACCESS_SHARED}}'
local token = tonumber(token_text)
local now_us = tonumber(now)

-- Tokens are times, so a bogus one from the far future would lock out every real holder.
if token > now_us + {{MAX_TOKEN_LEAD}} then return { {{FENCED_FUTURE_TOKEN}}, now } end

local any_token, any_owner, exclusive_token, exclusive_owner, old_value =
  unpack(redis.call('HMGET', key, 'token', 'owner', 'alone', 'alone_owner', 'value'))

-- Shared holders overlap, so only a newer exclusive holder makes one of them stale.
local fence_token, fence_owner = any_token, any_owner
if is_shared then fence_token, fence_owner = exclusive_token, exclusive_owner end

local min_token = tonumber(fence_token or 0)
if token < min_token or (token == min_token and owner ~= fence_owner) then
  return { {{FENCED_STALE}}, fence_token }
end

-- A read raises the fence too. Otherwise an old holder could write after the new one has read.
if token > tonumber(any_token or 0) then
  redis.call('HSET', key, 'token', token_text, 'owner', owner)
end
if not is_shared and token > tonumber(exclusive_token or 0) then
  redis.call('HSET', key, 'alone', token_text, 'alone_owner', owner)
end

if access == '{{ACCESS_WRITE}}' then redis.call('HSET', key, 'value', new_value) end
if access == '{{ACCESS_DELETE}}' then redis.call('HDEL', key, 'value') end
return { {{FENCED_DONE}}, old_value }
