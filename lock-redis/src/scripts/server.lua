-- What the server says of its replication; nil if this is not the life of its data that the client thinks.
local function server_is(epoch_id)
  -- A stored epoch id can't show a failover, so replicas don't matter.
  if {{stored_epoch_id}} then return redis.call('GET', '{{prefix}}:mark') == epoch_id and 'connected_slaves:0' end
  -- A pattern would be tried at each byte, which costs as much as `INFO` itself.
  local replication = redis.call('INFO', 'replication')
  return string.find(redis.call('INFO', 'server'), 'run_id:' .. string.sub(epoch_id, 1, 12), 1, true)
    and string.find(replication, 'master_replid:' .. string.sub(epoch_id, 13), 1, true) and #epoch_id == 24 and replication
end

local function was_promoted(replication)
  return not string.find(replication, 'second_repl_offset:-1', 1, true)
end

-- Whether `id` stands for the epoch that has `epoch_id` now. A server process gives its history a new name when a first replica or a backup
-- comes, and loses nothing. It also does so when it is promoted, and may have lost data as a replica.
local function is_same_epoch(id, epoch_id)
  return id == epoch_id or not {{stored_epoch_id}} and string.sub(id, 1, 12) == string.sub(epoch_id, 1, 12)
    and not was_promoted(redis.call('INFO', 'replication'))
end

-- In a Cluster: whether something that bears another epoch id came here with its slot. Then it was written while this process ran, and
-- not by the primary that this one took over from.
local function moved_here(epoch_id, written)
  if not ({{cluster}} and written) then return false end
  local up = string.match(redis.call('INFO', 'server'), 'uptime_in_seconds:(%d+)')
  local last = string.match(redis.call('INFO', 'replication'), 'master_replid2:(%x+)')
  return up and last and string.sub(last, 1, 12) ~= string.sub(epoch_id, 13, 24) and tonumber(written) > now - (up - 2) * 1000000
end
