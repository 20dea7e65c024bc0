-- Called and answered as the `raise.lua` of records.
local key, token = KEYS[1], ARGV[2]
local value = redis.call('MGET', key)[1]
local id, own, _, _, state = string.match(value or '', LEASE)
if id ~= ARGV[1] or state ~= '-' then return 0 end
if own < token then
  redis.call('SET', key, id .. ' ' .. token .. string.sub(value, 50), 'KEEPTTL')
  keep_token(key, token, redis.call('PTTL', key))
end
return 1
