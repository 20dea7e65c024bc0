-- Whether the epoch may be open. In a Cluster its list can get another name: then `LIFE` can't be read, or is no longer written.
-- The next list opens after a grace of its own.
local function may_be_open()
  local life = redis.pcall('GET', LIFE)
  if type(life) ~= 'string' then return life end
  local closed, written = string.match(life, '^%x+ %d+ (%d+) ?(%d*)$')
  return life == 'open' or closed == '0' or at - (tonumber(written or '') or at) >= {{grace}}
end
