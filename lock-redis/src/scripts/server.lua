-- Identifies the server's epoch: the time between two restarts, promotions or flushes, any of which
-- can lose leases. The heartbeat and all scripts that grant leases include this file.
--
-- An epoch id is the start of `run_id`, which changes on a restart, followed by the start of
-- `master_replid`, which changes on a promotion. If `INFO` hides those, `{{stored_epoch_id}}` is
-- true, and the id is a random value that is stored at `<prefix>:mark`. A flush keeps an id from
-- `INFO`, so other checks detect it (see `epoch.lua`).
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua  now

-- Returns whether the server has this epoch id, and the text of `INFO replication`, from which the
-- heartbeat counts the replicas.
local function verify_epoch_id(epoch_id)
  -- A stored epoch id can't reveal a failover, so replicas don't matter, and none is reported.
  if {{stored_epoch_id}} then
    local info_without_replicas = 'connected_slaves:0'
    return redis.call('GET', '{{prefix}}:mark') == epoch_id, info_without_replicas
  end

  local replication_info = redis.call('INFO', 'replication')
  local server_info = redis.call('INFO', 'server')
  local run_id = string.sub(epoch_id, 1, {{EPOCH_HALF_LEN}})
  local replid = string.sub(epoch_id, {{EPOCH_HALF_LEN}} + 1)

  -- These are plain searches. A pattern is tried at every byte, and costs as much as `INFO` itself.
  local is_match = string.find(server_info, 'run_id:' .. run_id, 1, true)
    and string.find(replication_info, 'master_replid:' .. replid, 1, true)
    and #epoch_id == {{EPOCH_ID_LEN}}
  return is_match, replication_info
end

-- Whether this server was a replica before. Only then does it have a second replication offset.
local function was_promoted(replication_info)
  return not string.find(replication_info, 'second_repl_offset:-1', 1, true)
end

-- Whether two ids belong to one epoch. `master_replid` also changes when the first replica or a
-- backup connects, which loses nothing. A promoted replica, in contrast, may have missed writes.
local function is_same_epoch(earlier_id, current_id)
  if earlier_id == current_id then return true end
  if {{stored_epoch_id}} then return false end

  local is_same_process =
    string.sub(earlier_id, 1, {{EPOCH_HALF_LEN}}) == string.sub(current_id, 1, {{EPOCH_HALF_LEN}})
  return is_same_process and not was_promoted(redis.call('INFO', 'replication'))
end

-- Whether a value with another server's epoch id came by slot migration, which loses nothing. That
-- takes two conditions:
--
--   - It was written while this server was running, which rules out a restart.
--   - Its writer differs from the primary that this server replaced, which rules out a failover.
local function was_migrated(epoch_id, written_at)
  if not ({{cluster}} and written_at) then return false end

  local uptime_seconds = string.match(redis.call('INFO', 'server'), 'uptime_in_seconds:(%d+)')
  local previous_replid = string.match(redis.call('INFO', 'replication'), 'master_replid2:(%x+)')
  if not (uptime_seconds and previous_replid) then return false end

  local writer_replid = string.sub(epoch_id, {{EPOCH_HALF_LEN}} + 1, {{EPOCH_ID_LEN}})
  local is_from_old_primary = string.sub(previous_replid, 1, {{EPOCH_HALF_LEN}}) == writer_replid
  -- The uptime is in whole seconds, so it needs a margin.
  local running_since = now - (uptime_seconds - 2) * 1000000
  return not is_from_old_primary and tonumber(written_at) > running_since
end
