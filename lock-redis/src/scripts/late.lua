-- Shared by both `reclaim.lua`: whether a lease comes back too late.

-- Whether the epoch may be open. In a Cluster its registry can get another name: then `LIFE` can't be read, or is no longer written.
-- The next registry opens after a quarantine of its own.
local function may_be_open()
  local life = redis.pcall('GET', LIFE)
  if type(life) ~= 'string' then return life end
  local closed, written = string.match(life, '^%x+ %d+ (%d+) ?(%d*)$')
  return life == 'open' or closed == '0' or at - (tonumber(written or '') or at) >= {{renewal_pause}}
end

local since, open = tonumber(ARGV[#ARGV - 2]), ARGV[#ARGV - 1] == '1' or may_be_open()

-- Whether the caller may have counted as absent. Another process may then be about to reclaim what the caller has released.
local was_absent = at >= since + {{renewal_pause}} + {{doubt}}

-- Whether a key whose tokens go up to `last` may have been granted while its lease with `token` was lost. The epoch of this server
-- says nothing of what happened before a slot came here.
local function is_late(last, token, used)
  return open and last >= since or used == '2' and last > token
end
