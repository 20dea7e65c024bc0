-- Called and answered as the `acquire.lua` of records, for one key, exclusively, without a queue.
local key, id, trust = KEYS[1], string.sub(ARGV[1], 1, 32), ARGV[6] or ''
local names, left = beside(key), millis(ARGV[2])
local seen = redis.call('MGET', key, names .. ':plain', names .. ':gone:' .. id)
local value = seen[1]

local function held()
  local ends = redis.call('PTTL', key)
  return {2, now, 1, ends >= 0 and (ends + 1) * 1000 or '', holder_of(key, value)}
end

local mine, token, _, _, state = string.match(value or '', LEASE)
if mine == id then
  if state == 'r' then return held() end
  -- While an old primary may go on, its copy of the lease would not get longer.
  if tonumber(trust) then return {2, now, 3, math.max(trust - at, 1000)} end
  left = math.max(left, redis.call('PTTL', key))
  redis.call('PEXPIRE', key, left)
  keep_token(key, token, left)
  return {1, now, token, ARGV[2]}
end
if seen[3] then return {4} end
if value then return held() end

local epoch_id = string.sub(ARGV[3], {{first epoch}})
local doubt = distrust({}, epoch_id, trust)
if doubt == 'EPOCH' or not (doubt or ensure_floor(epoch_id)) then return {6} end
if doubt then return {2, now, 3, doubt - at} end
token = now
-- Reclaiming a lease stores its token, also after later ones are gone.
local last = floor()
if seen[2] and seen[2] > last then last = seen[2] end
if last >= now then token = string.format('%016d', last + 1) end
-- A value of another type is not seen above.
if not redis.call('SET', key, id .. ' ' .. token .. ' ' .. now .. string.sub(ARGV[1], 33), 'NX', 'PX', left) then return held() end
keep_token(key, token, left)
if token == now then return now end
return {1, now, token, ARGV[2]}
