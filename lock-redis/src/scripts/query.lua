-- Wraps a script whose reply may say that a key is free: inspect, summary or revoke. After a data
-- loss, a key may only look free, until the new epoch opens. A flush closes no connection, so the
-- client may not know of the loss. The reply therefore gets the epoch's state, which the heartbeat
-- stores as `<epoch id> <start> <closed until, or 0 if open>`.
--
-- Replies:
--   an error of the wrapped script
--   {its reply, now}                        the state is unreadable, or the client ignores epochs
--   {its reply, now, state}                 the state is empty if the server has none
--   {its reply, now, state, awaited until}  the epoch is closed, and waits for a process to return
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua   now
--   builder.rs  EPOCH_KEY

-- The body of this function is the wrapped script.
local function query()
{{query}}
end

local reply = query()
if reply.err then return reply end

-- This is false if the client ignores epochs, and an error table while the key's slot migrates.
local epoch_state = {{has_quarantine}} and (redis.pcall('GET', EPOCH_KEY) or '')
if type(epoch_state) ~= 'string' then return { reply, now } end

local is_closed = string.find(epoch_state, '^%x+ %d+ [1-9]')
if not is_closed then return { reply, now, epoch_state } end

-- A sorted set has the awaited processes, scored by the expiry of their registry entries. In a
-- Cluster, its name ends in the same hash tag as `EPOCH_KEY`, which is `<prefix>:life<hash tag>`.
local hash_tag = string.sub(EPOCH_KEY, string.len('{{prefix}}:life') + 1)
-- In a Cluster, the last entry is a dummy, so two are needed to find the latest expiry.
local entries = redis.pcall('ZRANGE', '{{prefix}}:awaited' .. hash_tag, '-2', '-1', 'WITHSCORES')

-- Estimate when the wait ends. Before this limit, an entry may outlast its stored expiry (see
-- `heartbeat/lag.lua`), so report the limit. After it, report the expiry of the last real entry.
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
