-- The epoch: when a new one begins, and for how long it stays closed.

local function count_flushes()
  local stats, flushes = tostring(redis.pcall('INFO', 'commandstats')), 0
  for calls in string.gmatch(stats, 'cmdstat_flush%a+:calls=(%d+)') do flushes = flushes + calls end
  return flushes
end

-- An epoch begins closed, and awaits every process that was registered.
local function begin_epoch()
  local registered = entries(here, 0)
  keep_registry(registered)
  for i = 1, #registered, 2 do redis.call('ZADD', awaited, registered[i + 1], registered[i]) end
  clear(here)
  since, closed = now, now
  -- After a flush no connection ends, so the others would notice it only with their next heartbeat.
  pcall(redis.set_repl, redis.REPL_NONE)
  redis.pcall('PUBLISH', '{{prefix}}:epoch', 'epoch')
  pcall(redis.set_repl, redis.REPL_ALL)
end

-- Sets `since` and `closed`, and begins an epoch if the stored one is over. False if the caller takes this for an earlier epoch.
local function find_epoch()
  local text, id, written = redis.call('GET', life) or ''
  id, since, closed, written = string.match(text, '^(%x+) (%d+) (%d+) ?(%d*)$')
  if text == 'open' then id, since, closed = caller.epoch_id, string.match(caller.knows, '^%d+$') or now, '0' end
  -- The same server process gives its history a new name when a first replica comes, and loses nothing.
  if id and string.sub(id, 1, 12) == string.sub(caller.epoch_id, 1, 12) and not server.was_promoted then id = caller.epoch_id end
  local is_current = id == caller.epoch_id
  -- This registry is that of the server which had the slot before. What its processes hold here was not lost.
  if id and not is_current and moved_here(id, written) then
    clear(here)
    clear(awaited)
  end
  -- The epoch was open before its registry got this name.
  local kept = string.match(caller.knows, '^kept (%d+)$')
  if kept and not (is_current and closed == '0') then
    clear(awaited)
    is_current, since, closed = true, kept, '0'
  end
  if tonumber(caller.knows) and not (is_current and since == caller.knows) then return false end
  if not is_current or (caller.knows == 'back' and closed == '0') then begin_epoch() end
  return true
end

-- Makes the grace period as long as the caller needs it, even if no process is awaited.
local function prolong_grace()
  -- A process that nobody knows may use the old primary until it next asks the Sentinels.
  local grace = math.max(caller.least_grace, caller.setup == 'sentinels' and server.was_promoted and {{grace}} + {{confirmed}} or 0)
  -- Tokens go on growing where the clock of the last server was ahead, by a minute at the most.
  local least = math.max(since + grace, math.min(tonumber(caller.latest_time), since + 60000000))
  closed = string.format('%d', math.max(tonumber(closed), least))
end

local function store_epoch()
  redis.call('SET', life, caller.epoch_id .. ' ' .. since .. ' ' .. closed .. ({{cluster}} and ' ' .. now or ''){{in_use}})
  if {{stored_epoch_id}} then redis.call('SET', '{{prefix}}:mark', caller.epoch_id{{in_use}}) end
end

