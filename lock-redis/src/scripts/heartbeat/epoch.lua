-- The epoch: when a new one begins, and for how long it stays closed.

local function count_flushes()
  local stats, flushes = tostring(redis.pcall('INFO', 'commandstats')), 0
  for calls in string.gmatch(stats, 'cmdstat_flush%a+:calls=(%d+)') do flushes = flushes + calls end
  return flushes
end

-- Sets `server.replicas`, and leaves only replicas in `server.replication`. `INFO` also lists a backup, and a tool that follows the server,
-- neither of which has a port or reports an offset. In a Cluster it counts the migration of a slot, without a line.
local function count_replicas()
  server.replicas = tonumber(string.match(server.replication, 'connected_slaves:(%d+)') or 1)
  if server.replicas == 0 then return end
  local listed, others = 0, 0
  local text = string.gsub(server.replication, '\nslave%d+(:[^\n]*)', function(line)
    if string.find(line, ',port=0,.*,offset=0,') then
      others = others + 1
      return ''
    end
    listed = listed + 1
    return '\nslave' .. (listed - 1) .. line
  end)
  server.replicas = {{cluster}} and listed or server.replicas - others
  server.replication = string.gsub(text, 'connected_slaves:%d+', 'connected_slaves:' .. server.replicas)
end

-- A caller that meets a new id and a new name of the registry at once can't tell whether the epoch is still the one that it knows.
local function check_earlier_id(flushes)
  local knows, id = string.match(caller.knows, '^(.+) as (%x+)$')
  if not id then return end
  caller.knows = caller.flushes == flushes and is_same_epoch(id, caller.epoch_id) and knows or 'new'
  caller.flushes = nil
end

-- An epoch begins closed, and awaits every process that was registered.
local function begin_epoch()
  local registered = entries(here, 0)
  keep_registry(registered)
  for i = 1, #registered, 2 do redis.call('ZADD', awaited, registered[i + 1], registered[i]) end
  clear(here)
  since, closed = now, now
  -- A flush or a planned failover ends no connection. The message also reaches those who still listen at the old primary, once that follows.
  redis.pcall('PUBLISH', '{{prefix}}:epoch', 'epoch')
end

-- Sets `since` and `closed`. Returns whether the caller is right about the epoch, and whether the stored one is over.
local function find_epoch()
  local text, id, written = redis.call('GET', life) or ''
  id, since, closed, written = string.match(text, '^(%x+) (%d+) (%d+) ?(%d*)$')
  if text == 'open' then id, since, closed = caller.epoch_id, string.match(caller.knows, '^%d+$') or now, '0' end
  local is_current = id and is_same_epoch(id, caller.epoch_id)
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
  return true, not is_current or (caller.knows == 'back' and closed == '0')
end

-- Makes the quarantine as long as the caller needs it, even if no process is awaited.
local function prolong_quarantine()
  -- Tokens go on growing where the clock of the last server was ahead, by a minute at the most.
  local least = math.max(since + caller.least_quarantine, math.min(tonumber(caller.latest_time), since + 60000000))
  closed = string.format('%d', math.max(tonumber(closed), least))
end

-- When a closed epoch opens, if nobody is awaited. After a failover by Sentinels, a process that nobody knows may use the old primary until it
-- next asks them, or until that server follows this one. This wait can get shorter, so it is not stored.
local function opens_at()
  if not (caller.setup == 'sentinels' and server.may_be_successor) then return tonumber(closed) end
  return math.max(closed, math.min(since + {{renewal_pause}} + {{confirmed}}, (caller.followed or math.huge) + {{shortest_quarantine}}))
end

local function store_epoch()
  redis.call('SET', life, caller.epoch_id .. ' ' .. since .. ' ' .. closed .. ({{cluster}} and ' ' .. now or ''){{in_use}})
  if {{stored_epoch_id}} then redis.call('SET', '{{prefix}}:mark', caller.epoch_id{{in_use}}) end
end

