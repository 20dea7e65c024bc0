-- Restores the registry (who may hold leases) from the caller's copy, after a data loss.
--
-- While the new epoch is closed, each process in the copy becomes awaited, unless it has returned
-- already. Once the epoch is open, that is too late, and the caller is told to reclaim (restore)
-- the leases in that process's manifest at once. A manifest lists a process's leases, and its
-- newer version wins. The caller also reports the processes that it has seen leave,
-- which are then no longer awaited.
--
-- This uses two fields of `manifests_key`, which only count in the epoch that they name:
--
--   merged  `<epoch start> <epoch of the copy> <time of the copy>` for the last merged copy
--   absent  `<epoch start> <process id>...` for the processes that others have reclaimed for
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `../mod.rs`). Names from other files:
--   arguments.lua  registry_key, awaited_key, manifests_key, now_us, copy_index, removals_index,
--                  caller
--   state.lua      epoch_start, is_open, to_reclaim, forget_survey
--   lag.lua        expiry_cutoff
--   manifests.lua  parse_manifest, process_id, stored_manifest, store_manifest, sync_pieces

local function should_merge_copy()
  -- In an open epoch, only a caller on its first heartbeat here can know of further processes.
  if is_open() then return caller.known_epoch.kind == 'unknown' end
  if not caller.copy.epoch then return true end

  -- After a restart, all processes bring similar copies. Skip those older than the last merged one.
  local merged = redis.call('HGET', manifests_key, 'merged') or ''
  local merged_time =
    string.match(merged, '^' .. epoch_start .. ' ' .. caller.copy.epoch .. ' (%d+)$')
  local is_outdated = merged_time and tonumber(merged_time) >= tonumber(caller.copy.time)
  return not is_outdated
end

local function remember_merged_copy()
  if is_open() or not caller.copy.epoch then return end
  local merged = epoch_start .. ' ' .. caller.copy.epoch .. ' ' .. caller.copy.time
  redis.call('HSET', manifests_key, 'merged', merged)
end

-- Returns the ids in the field `absent` as one string, in which each follows a space.
local function read_absent_ids()
  local text = redis.call('HGET', manifests_key, 'absent') or ''
  return string.match(text, '^' .. epoch_start .. '( .*)$') or ''
end

-- Registers a process that another one reclaims for, so that the next epoch finds its manifest too.
local function register_absent(process, expiry)
  redis.call('ZADD', registry_key, 'GT', expiry, process)

  local absent_ids = read_absent_ids()
  local id = process_id(process)
  if not string.find(absent_ids, id, 1, true) then
    redis.call('HSET', manifests_key, 'absent', epoch_start .. absent_ids .. ' ' .. id)
  end
end

-- Parses the entry of the caller's copy that begins at this argument. `manifest` may be nil.
local function parse_entry(index)
  return {
    process = ARGV[index],
    expiry = now_us + ARGV[index + 1],
    manifest = parse_manifest(ARGV[index + 2]),
  }
end

-- Maps each process that the server knows to 'awaited' or, with precedence, to 'registered'.
local function read_statuses()
  local statuses = {}
  for _, process in ipairs(redis.call('ZRANGE', awaited_key, 0, -1)) do
    statuses[process] = 'awaited'
  end
  for _, process in ipairs(redis.call('ZRANGE', registry_key, 0, -1)) do
    statuses[process] = 'registered'
  end
  return statuses
end

-- The stored manifest of the entry's process, if the entry has one that is no newer.
local function stored_unless_older(entry)
  local manifest = entry.manifest
  if not manifest then return nil end

  local stored = stored_manifest(entry.process)
  if stored and stored.version >= manifest.version then return stored end
end

-- These two merge the entry of a process that has not returned. `status` is nil if the server does
-- not know the process. It is 'registered' only if another process has already reclaimed for it.

local function merge_while_closed(entry, status)
  local stored = status and stored_unless_older(entry)
  -- The newest manifest has been reclaimed.
  if stored and status == 'registered' then return end

  -- Even the stored manifest is stored again, since the caller may know of a later expiry.
  local newest = stored or entry.manifest
  if newest and store_manifest(entry.process, newest, entry.expiry) == 'outdated' then return end

  -- The newer manifest has to be reclaimed again.
  if status == 'registered' then redis.call('ZREM', registry_key, entry.process) end
  redis.call('ZADD', awaited_key, 'GT', string.format('%d', entry.expiry), entry.process)
end

local function merge_while_open(entry, status, own_manifest)
  local process, manifest = entry.process, entry.manifest
  -- There is nothing to reclaim, or nothing new.
  if not manifest or (status == 'registered' and stored_unless_older(entry)) then return end
  if store_manifest(process, manifest, entry.expiry) == 'outdated' then return end

  -- If the caller stores leases of the same kind (records or plain keys), it can still restore them
  -- on the keys that nobody has taken since.
  if own_manifest and manifest.kind == own_manifest.kind then
    register_absent(process, string.format('%d', entry.expiry))
    to_reclaim[#to_reclaim + 1], to_reclaim[#to_reclaim + 2] = process, manifest.text
    sync_pieces(process, manifest)
  end
end

-- Merges the caller's copy of the registry. Returns 'merged', 'rejected', or 'none' without a copy.
local function merge_copy(own_manifest)
  if not caller.copy.is_uploaded then return 'none' end
  if not should_merge_copy() then return 'rejected' end

  remember_merged_copy()
  forget_survey()
  local absent_ids = read_absent_ids()
  local statuses = read_statuses()
  local merge_entry = is_open() and merge_while_open or merge_while_closed

  for index = copy_index, removals_index - 1, 3 do
    local entry = parse_entry(index)
    local status = statuses[entry.process]

    -- A registered process has normally returned, and needs no copy. But one that others have
    -- reclaimed for is registered too, and this copy may have a newer manifest of it.
    local is_registered_by_others = entry.manifest and absent_ids ~= ''
      and string.find(absent_ids, process_id(entry.process), 1, true)
    local has_returned = status == 'registered' and not is_registered_by_others
    if not has_returned and entry.expiry > expiry_cutoff() then
      merge_entry(entry, status, own_manifest)
    end
  end
  return 'merged'
end

-- Stops awaiting the processes that the caller has seen leave, unless they have registered again
-- with a newer manifest. Their last manifests are stored, to override older copies.
local function merge_removals(copy_outcome)
  for index = removals_index, #ARGV, 3 do
    local entry = parse_entry(index)
    -- If the caller's copy was rejected as outdated, it may only end a wait.
    local is_relevant = entry.manifest
      and (copy_outcome ~= 'rejected' or redis.call('ZSCORE', awaited_key, entry.process))

    if is_relevant then
      local outcome = store_manifest(entry.process, entry.manifest, entry.expiry)
      if outcome ~= 'outdated' then
        redis.call('ZREM', awaited_key, entry.process)
        redis.call('ZREM', registry_key, entry.process)
      end
    end
  end
end
