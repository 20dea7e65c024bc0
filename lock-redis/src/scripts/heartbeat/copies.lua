-- Restores the registry (who may hold leases) from the caller's copy, after a data loss.
--
-- While the new epoch is closed, each process in the copy becomes awaited, unless it has returned
-- already. Once the epoch is open, that is too late, and the caller is told to reclaim (restore)
-- the leases in that process's manifest at once. A manifest lists a process's leases. Manifests are
-- numbered, and the newer one wins. The caller also reports the processes that it has seen leave,
-- which are then no longer awaited.
--
-- This uses two fields of `manifests_key`, which only count in the epoch that they name:
--
--   merged  `<epoch start> <epoch of the copy> <time of the copy>` for the last merged copy
--   absent  `<epoch start> <process id>...` for the processes that others have reclaimed for
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `../mod.rs`). Names from other files:
--   arguments.lua  registry_key, awaited_key, manifests_key, now_us, copy_index, removals_index,
--                  caller, epoch_start, is_open, to_reclaim
--   lag.lua        expiry_cutoff
--   manifests.lua  parse_manifest, process_id, forget_survey, stored_manifest, store_manifest,
--                  sync_pieces

-- Returns whether to merge the caller's copy of the registry.
local function accept_copy()
  -- In an open epoch, only a caller that has just joined it can know of further processes.
  if is_open() then return caller.known_epoch.kind == 'new' end

  local copy_epoch, copy_time = string.match(caller.copy_origin, '^(%S+) (%d+)$')
  if not copy_epoch then return true end

  -- After a restart, all processes bring similar copies. Remember the newest, and skip older ones.
  local merged = redis.call('HGET', manifests_key, 'merged') or ''
  local merged_time = string.match(merged, '^' .. epoch_start .. ' ' .. copy_epoch .. ' (%d+)$')
  if merged_time and tonumber(merged_time) >= tonumber(copy_time) then return false end

  redis.call('HSET', manifests_key, 'merged', epoch_start .. ' ' .. caller.copy_origin)
  return true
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

-- Merges the entry of a process that has not returned. `status` is nil if the server does not know
-- the process. It is 'registered' only if another process has already reclaimed its leases.
local function merge_entry(entry, status, own_manifest)
  local process, manifest = entry.process, entry.manifest
  local score = string.format('%d', entry.expiry)

  -- Keep the stored manifest of a known process, unless the caller's is newer.
  local is_known = status == 'registered' or (status == 'awaited' and not is_open())
  local stored = manifest and is_known and stored_manifest(process)
  if stored and stored.number >= manifest.number then
    if status == 'registered' then return end
    -- The caller may know of a longer entry, although its manifest is no newer.
    manifest = stored
  end
  if manifest and store_manifest(process, manifest, entry.expiry) == 'outdated' then return end

  if not is_open() then
    -- The newer manifest has to be reclaimed again.
    if status == 'registered' then redis.call('ZREM', registry_key, process) end
    redis.call('ZADD', awaited_key, 'GT', score, process)
  elseif own_manifest and manifest and manifest.kind == own_manifest.kind then
    -- The caller stores leases of the same kind (records or plain keys), so it can still restore
    -- them on the keys that nobody has taken since.
    register_absent(process, score)
    to_reclaim[#to_reclaim + 1], to_reclaim[#to_reclaim + 2] = process, manifest.text
    sync_pieces(process, manifest)
  end
end

-- Merges the caller's copy of the registry, if it has sent one. Returns false if it was rejected.
local function merge_copy(own_manifest)
  if not caller.has_copy then return true end
  if not accept_copy() then return false end

  forget_survey()
  local absent_ids = read_absent_ids()
  local statuses = read_statuses()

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
  return true
end

-- Stops awaiting the processes that the caller has seen leave, unless they have registered again
-- with a newer manifest. Their last manifests are stored, to override older copies.
local function merge_removals(is_newest_copy)
  for index = removals_index, #ARGV, 3 do
    local entry = parse_entry(index)
    -- If the caller's copy was rejected as outdated, it may only end a wait.
    local is_relevant =
      entry.manifest and (is_newest_copy or redis.call('ZSCORE', awaited_key, entry.process))

    local has_left =
      is_relevant and store_manifest(entry.process, entry.manifest, entry.expiry) ~= 'outdated'
    if has_left then
      redis.call('ZREM', awaited_key, entry.process)
      redis.call('ZREM', registry_key, entry.process)
    end
  end
end
