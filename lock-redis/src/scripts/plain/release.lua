-- Called and answered as the `release.lua` of records. With a fourth argument, the id need not be remembered.
local key, id, how = KEYS[1], string.match(ARGV[1], '^(%x+) (%w+) $')
local gone = beside(key) .. ':gone:' .. id
local seen = redis.call('MGET', key, gone)
local mine, token, granted, hold, state, holder = string.match(seen[1] or '', LEASE)
local live = mine == id and state == '-'
if ARGV[4] and mine ~= id and not seen[2] then return {3, now} end
-- The floor has the token.
if live and ARGV[4] and token < now then
  redis.call('DEL', key, beside(key) .. ':plain')
  return now
end
-- The clock may have stepped back since the grant.
local rest = live and how ~= 'leave' and math.max(millis(math.min(granted, at) + hold - at), 0) or 0
-- After a flush, another process may have reclaimed it without its holder knowing.
local released, late = live or seen[2] == 'r', seen[2] == 'l'
redis.call('SET', gone, late and 'l' or released and 'r' or '-', 'PX', rest + millis({{tombstone}}))
if not live then return {released and 2 or 0, now} end
keep_token(key, token, rest)
if rest > 0 then
  redis.call('SET', key, table.concat({id, token, granted, hold, 'r', holder}, ' '), 'PX', rest)
else
  redis.call('DEL', key)
end
return late and {0, now} or now
