-- Asks the caller to reclaim (restore) the leases of absent processes after a data loss, and
-- records when it has done so. It finds those leases in each process's manifest.
--
-- To spare a server that has just started, only one process at a time has that assignment. A reply
-- names the manifests in `to_reclaim`, and a later heartbeat reports them as done.
--
-- In a heartbeat, `main.lua` first calls `record_reclaimed` for that report. While the epoch is
-- closed, `survey.lua` then calls `read_assignment`, `offer_reclaim` for each process that is ready
-- if the assignment is available, and `assign_to_caller` if that has put any into `to_reclaim`.
--
-- This uses one field of `manifests_key`, which only counts in the epoch that it names:
--
--   turn  `<epoch start> <expiry> <time of last progress> <process>`, the assignment
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `../mod.rs`). Names from other files:
--   arguments.lua  awaited_key, manifests_key, now_us, caller
--   state.lua      epoch_start, is_open, to_reclaim, bytes_left
--   manifests.lua  stored_manifest, sync_pieces, has_current_manifest
--   copies.lua     register_absent
--   absent.lua     unlisted_expiry, wait_limit, is_reclaimed

local function read_assignment()
  local text = redis.call('HGET', manifests_key, 'turn') or ''
  local expiry, last_progress, process =
    string.match(text, '^' .. epoch_start .. ' (%d+) (%d+) (.*)$')
  return {
    is_callers = process == caller.name,
    -- Whether the caller may work: it has the assignment, or the last one has expired.
    is_available = process == caller.name or now_us >= tonumber(expiry or 0),
    -- When the work last made progress, including what this call reports. 0 if it never has.
    last_progress = caller.reclaim.has_progressed and now_us or tonumber(last_progress or 0),
  }
end

local function assign_to_caller(assignment)
  -- Only progress renews an assignment, so that another process takes over from a stuck one.
  local has_just_progressed = assignment.last_progress == now_us
  if assignment.is_callers and not has_just_progressed then return end

  local expiry = now_us + caller.reclaim.assignment_ttl
  redis.call('HSET', manifests_key, 'turn', string.format('%s %d %d %s',
    epoch_start, expiry, assignment.last_progress, caller.name))
end

-- Adds a process to `to_reclaim`, if it is time for that and the caller can do it. `absent` is what
-- `absent.lua` has found out about the process.
local function offer_reclaim(process, absent, own_manifest)
  local manifest = absent.manifest
  -- A process can only restore the kind of leases that it uses itself: records or plain keys.
  local has_usable_kind = manifest.is_empty or manifest.kind == own_manifest.kind
  if now_us >= absent.reclaim_from and bytes_left > 0 and has_usable_kind then
    to_reclaim[#to_reclaim + 1], to_reclaim[#to_reclaim + 2] = process, manifest.text
    bytes_left = bytes_left - #manifest.text
  end
end

-- From now on, a process that has been reclaimed for is awaited only for the leases that its
-- manifest does not list.
local function shorten_wait(process, manifest, expiry)
  local awaited_until
  if has_current_manifest(process, expiry) then
    awaited_until = unlisted_expiry(manifest, expiry)
  else
    -- The process may have written later manifests, so `manifest.written` does not bound how long
    -- its unlisted leases last. `wait_limit` bounds the wait for them instead. It counts from the
    -- epoch's start, or from `manifest.written` if that is later.
    awaited_until = math.min(expiry, wait_limit(manifest))
  end
  redis.call('ZADD', awaited_key, string.format('%d', awaited_until), process)
end

-- Handles the caller's report of the processes that it has reclaimed for. Each is registered, and
-- its wait is shortened. A report is ignored if a newer manifest has arrived meanwhile.
local function record_reclaimed()
  for version, process in string.gmatch(caller.reclaim.done_for, '(%d+) ([^\n]+)') do
    local expiry = redis.call('ZSCORE', awaited_key, process)
    local manifest = stored_manifest(process)
    local is_same_manifest = manifest and manifest.version == tonumber(version)

    if is_open() then
      -- Nobody is awaited any more. But the server may lack pieces (parts) of this manifest, which
      -- the next epoch would need. The caller has them all, so ask for them.
      sync_pieces(process, manifest)
    elseif expiry and is_same_manifest and not is_reclaimed(process) then
      shorten_wait(process, manifest, expiry)
      register_absent(process, expiry)
    end
  end
end
