-- Called and answered as the `revoke.lua` of records. What another library holds stays: it could be anything but a lock.
local key = KEYS[1]
local value = redis.call('MGET', key)[1]
local id, token, _, _, state = string.match(value or '', LEASE)
if not id then
  if redis.call('TYPE', key).ok == 'none' then return {0} end
  return redis.error_reply('FOREIGN ' .. key)
end
local gone = beside(key) .. ':gone:' .. id
-- Where a Cluster is moving the slot, this fails before anything is written.
redis.call('GET', gone)
-- Its holder may miss the message. Nobody must reclaim the lease for as long as it can believe in
-- it, or its manifest names it.
local left = math.max(redis.call('PTTL', key), 0)
keep_token(key, string.format('%016d', token + 1), left + millis({{ahead}}))
redis.call('DEL', key)
-- Only a lease that was released under its minimum hold counts as released. The tombstone lasts as
-- long as the token above, which the next lease of the key replaces.
redis.call('SET', gone, state, 'PX', left + millis({{ahead}} + {{tombstone}}))
-- In a Cluster, processes listen only on the channel for messages that may name a key.
redis.pcall('PUBLISH', ARGV[3] .. ({{cluster}} and ':keys' or ''), 'revoked ' .. id)
return {left * 1000, id}
