-- Reads, writes or deletes a value of `FencedRedis`, unless a newer holder has accessed it.
--
-- Keys:
--   1  a hash with these fields:
--        token, owner        the newest fence
--        alone, alone_owner  the newest fence of an exclusive lease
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

local token = tonumber(ARGV[1])
local now_us = tonumber(now)

-- Tokens are times, so a bogus one from the far future would lock out every real holder.
if token > now_us + {{MAX_TOKEN_LEAD}} then return { {{FENCED_FUTURE_TOKEN}}, now } end

-- Shared holders overlap, so only a newer exclusive holder makes one of them stale.
local fields = redis.call('HMGET', KEYS[1], 'token', 'owner', 'alone', 'alone_owner', 'value')
local is_shared = ARGV[5] == '{{ACCESS_SHARED}}'
local fence_token, fence_owner = fields[is_shared and 3 or 1], fields[is_shared and 4 or 2]
local min_token = tonumber(fence_token or 0)
if token < min_token or (token == min_token and ARGV[2] ~= fence_owner) then
  return { {{FENCED_STALE}}, fence_token }
end

-- A read raises the fence too. Otherwise an old holder could write after the new one has read.
if token > tonumber(fields[1] or 0) then
  redis.call('HSET', KEYS[1], 'token', ARGV[1], 'owner', ARGV[2])
end
if not is_shared and token > tonumber(fields[3] or 0) then
  redis.call('HSET', KEYS[1], 'alone', ARGV[1], 'alone_owner', ARGV[2])
end

if ARGV[3] == '{{ACCESS_WRITE}}' then redis.call('HSET', KEYS[1], 'value', ARGV[4]) end
if ARGV[3] == '{{ACCESS_DELETE}}' then redis.call('HDEL', KEYS[1], 'value') end
return { {{FENCED_DONE}}, fields[5] }
