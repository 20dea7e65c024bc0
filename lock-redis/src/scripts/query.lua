-- Runs a script whose reply may say that a key is free, and adds the epoch's state to that reply.
-- Only the state shows whether the server may lack leases: a flush closes no connection.
--
-- Reply: an error of that script, or {its reply, now, state, awaited until}, where the state is
--   the value of `EPOCH_KEY`, or empty if there is none
--   missing if that is unreadable, as during a slot migration, or if there is no quarantine
-- The last time is missing unless the epoch is closed and awaits a process.

local function query()
{{query}}
end

local reply = query()
if reply.err then return reply end

local epoch_state = {{has_quarantine}} and (redis.pcall('GET', EPOCH_KEY) or '')
if type(epoch_state) ~= 'string' then return { reply, now } end
if not string.find(epoch_state, '^%x+ %d+ [1-9]') then return { reply, now, epoch_state } end

-- In a Cluster, this name gets the hash tag of `EPOCH_KEY`, and so its slot.
local awaited_key = '{{prefix}}:awaited' .. string.sub(EPOCH_KEY, string.len('{{prefix}}:life') + 1)
local entries = redis.pcall('ZRANGE', awaited_key, '-2', '-1', 'WITHSCORES')

-- The wait usually ends at this limit. Until then, the stored expiries lack the lag.
local limit = string.match(epoch_state, ' (%d+)') + {{unlisted_limit}}
local latest
for i = 1, #entries, 2 do
  if entries[i] ~= '{{DUMMY_ENTRY}}' then
    latest = tonumber(now) < limit and limit or tonumber(entries[i + 1])
  end
end
return { reply, now, epoch_state, latest }
