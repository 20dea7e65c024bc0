-- Called and answered as the `restate.lua` of records. A lease that the server has forgotten comes back, unless somebody else holds
-- the key or a newer lease was granted since.
local reply = {now}
for i, key in ipairs(KEYS) do
  local id, hold, holder = string.match(ARGV[3 * i - 2], '^(%x+) (%d+) %- (.*)$')
  local token, left, age, state = string.match(ARGV[3 * i - 1], '^(%d+) (%d+) (%d+) ([r-])$')
  local last, gone = beside(key) .. ':plain', beside(key) .. ':gone:' .. id
  local seen = redis.call('MGET', key, last, gone)
  token, left = string.format('%016d', token), millis(left)
  local known, _, _, _, now_is = string.match(seen[1] or '', LEASE)
  local stands = known == id and now_is == state
  if stands then
    if state == '-' then left = math.max(left, redis.call('PTTL', key)) end
    redis.call('PEXPIRE', key, left)
  elseif not seen[1] and not (seen[3] and state == '-') and (seen[2] or '') <= token then
    local value = table.concat({id, token, string.format('%016d', at - age), hold, state, holder}, ' ')
    stands = redis.call('SET', key, value, 'NX', 'PX', left)
  end
  if stands then keep_token(key, token, left) end
  reply[i + 1] = stands and 1 or 0
end
return reply
