-- The fast path for keys that have exclusive leases alone: fixed columns (see `record.lua`) have everything.
local plain, call, sub = {now}, redis.pcall, string.sub
for i, key in ipairs(KEYS) do
  local v = call('GET', key)
  if not v then
    plain[i + 1] = 0
  elseif type(v) == 'string' and sub(v, 1, 6) == 'lh1 - ' then
    plain[i + 1] = 0
    if sub(v, {{expiry}}) > now then
      local hold, holder = string.match(v, '^(%w+) %- (.*)$', {{first hold}})
      plain[i + 1] = {{0, 0, sub(v, {{token}}), sub(v, {{expiry}}), sub(v, {{granted}}), hold, holder}, 0, 0, 0}
    end
  else
    plain = nil
    break
  end
end
if plain then return plain end
