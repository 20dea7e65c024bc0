-- Runs a script whose reply may say that a key is free, and adds the epoch's state to that reply.
-- Only the state shows whether the server may have lost leases, since a flush closes no connection.
-- `store_epoch` in `heartbeat/epoch.lua` writes it: `<epoch id> <start> <closed until, or 0>`.
--
-- Replies:
--   an error of that script
--   {its reply, now}                        the state is unreadable, or there is no quarantine
--   {its reply, now, state}                 the state is empty if the server has none
--   {its reply, now, state, awaited until}  the epoch is closed, and waits for a process to return
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua   now
--   builder.rs  EPOCH_KEY

-- The body of this function is that script.
local function query()
{{query}}
end

local reply = query()
if reply.err then return reply end

-- The read fails while the key's Cluster slot migrates.
local epoch_state = {{has_quarantine}} and (redis.pcall('GET', EPOCH_KEY) or '')
if type(epoch_state) ~= 'string' then return { reply, now } end

local is_closed = string.find(epoch_state, '^%x+ %d+ [1-9]')
if not is_closed then return { reply, now, epoch_state } end

-- The sorted set of awaited processes. In a Cluster, its name ends in the hash tag of `EPOCH_KEY`.
local hash_tag = string.sub(EPOCH_KEY, string.len('{{prefix}}:life') + 1)
-- The last entry may be a dummy, so two are needed to find the latest expiry.
local entries = redis.pcall('ZRANGE', '{{prefix}}:awaited' .. hash_tag, '-2', '-1', 'WITHSCORES')

-- The wait usually ends at this limit. Until then, an entry may last longer than its stored expiry
-- (see `heartbeat/lag.lua`), so the limit is the better estimate.
local epoch_start = string.match(epoch_state, ' (%d+)')
local wait_limit = epoch_start + {{unlisted_limit}}
local awaited_until
for i = 1, #entries, 2 do
  local process, expiry = entries[i], entries[i + 1]
  if process ~= '{{DUMMY_ENTRY}}' then
    awaited_until = tonumber(now) < wait_limit and wait_limit or tonumber(expiry)
  end
end
return { reply, now, epoch_state, awaited_until }
