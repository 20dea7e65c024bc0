-- Identifies the server's epoch: the time between two restarts, promotions or flushes, any of which
-- can lose leases.
--
-- An epoch id is the start of `run_id` followed by the start of `master_replid`. If `INFO` hides
-- those, it is a random value stored at `<prefix>:mark`.

-- Returns `INFO replication` if the server has this epoch id, and otherwise nil or false.
local function verify_epoch_id(epoch_id)
  -- A stored epoch id can't reveal a failover, so replicas don't matter.
  if {{stored_epoch_id}} then
    return redis.call('GET', '{{prefix}}:mark') == epoch_id and 'connected_slaves:0'
  end

  -- These are plain searches. A pattern is tried at every byte, and costs as much as `INFO` itself.
  local replication = redis.call('INFO', 'replication')
  return string.find(redis.call('INFO', 'server'),
      'run_id:' .. string.sub(epoch_id, 1, {{EPOCH_HALF_LEN}}), 1, true)
    and string.find(replication,
      'master_replid:' .. string.sub(epoch_id, {{EPOCH_HALF_LEN}} + 1), 1, true)
    and #epoch_id == {{EPOCH_ID_LEN}}
    and replication
end

local function was_promoted(replication)
  return not string.find(replication, 'second_repl_offset:-1', 1, true)
end

-- `master_replid` changes when the first replica or a backup connects, which loses nothing. It
-- also changes on promotion, and a promoted replica may have missed writes.
local function is_same_epoch(earlier_id, current_id)
  return earlier_id == current_id
    or not {{stored_epoch_id}}
      and string.sub(earlier_id, 1, {{EPOCH_HALF_LEN}})
        == string.sub(current_id, 1, {{EPOCH_HALF_LEN}})
      and not was_promoted(redis.call('INFO', 'replication'))
end

-- Whether a value with another epoch id came by slot migration, which loses nothing. It did if it
-- was written while this server was running, and not by the primary that this server replaced.
local function was_migrated(epoch_id, written_at)
  if not ({{cluster}} and written_at) then return false end

  local uptime_seconds = string.match(redis.call('INFO', 'server'), 'uptime_in_seconds:(%d+)')
  local previous_replid = string.match(redis.call('INFO', 'replication'), 'master_replid2:(%x+)')
  return uptime_seconds and previous_replid
    and string.sub(previous_replid, 1, {{EPOCH_HALF_LEN}})
      ~= string.sub(epoch_id, {{EPOCH_HALF_LEN}} + 1, {{EPOCH_ID_LEN}})
    -- The uptime is in whole seconds, so it needs a margin.
    and tonumber(written_at) > now - (uptime_seconds - 2) * 1000000
end
