-- KEYS: one lock key. ARGV: 1 id, 2 token in 16 digits. The exclusive lease of the id gets the token unless its own is greater, and every
-- later one of the key is greater still. Answers 1, or 0 if no such lease is live. It reads the fixed columns (see `record.lua`).
local sub, v = string.sub, redis.pcall('GET', KEYS[1])
if type(v) ~= 'string' or sub(v, 1, 4) ~= 'lh1 ' or sub(v, {{expiry}}) <= now or sub(v, {{id}}) ~= ARGV[1]
  or sub(v, {{first hold}}, {{first hold + 1}}) == 'r ' then
  return 0
end
if sub(v, {{token}}) < ARGV[2] then redis.call('SETRANGE', KEYS[1], {{first token - 1}}, ARGV[2]) end
return 1
