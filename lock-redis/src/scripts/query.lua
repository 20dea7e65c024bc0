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

-- The latest expiry among the registry entries of the processes that the epoch awaits. Nil if there
-- is none, or if they can't be read.
local function latest_awaited_expiry()
  -- In a Cluster, the set's name ends in the hash tag of `EPOCH_KEY`, `<prefix>:life<hash tag>`.
  local hash_tag = string.sub(EPOCH_KEY, string.len('{{prefix}}:life') + 1)
  -- There, the last entry is a dummy, so two are read. An error table has no entries.
  local entries = redis.pcall('ZRANGE', '{{prefix}}:awaited' .. hash_tag, '-2', '-1', 'WITHSCORES')
  for i = #entries - 1, 1, -2 do
    if entries[i] ~= '{{DUMMY_ENTRY}}' then return tonumber(entries[i + 1]) end
  end
end

local reply = query()
if reply.err then return reply end

if not {{has_quarantine}} then return { reply, now } end

local epoch_state = redis.pcall('GET', EPOCH_KEY) or ''
-- The read fails with an error table while the key's Cluster slot migrates.
if type(epoch_state) == 'table' then return { reply, now } end

local epoch_start = string.match(epoch_state, '^%x+ (%d+) [1-9]')
local is_closed = epoch_start ~= nil
if not is_closed then return { reply, now, epoch_state } end

local latest_expiry = latest_awaited_expiry()
if not latest_expiry then return { reply, now, epoch_state } end

-- For `{{unlisted_limit}}` after a data loss, an entry may outlast its stored expiry (see
-- `heartbeat/lag.lua`). Until then, the end of that time is the better estimate.
local lag_end = epoch_start + {{unlisted_limit}}
if tonumber(now) < lag_end then return { reply, now, epoch_state, lag_end } end
return { reply, now, epoch_state, latest_expiry }
