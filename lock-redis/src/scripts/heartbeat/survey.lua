-- Finds out which processes the closed epoch after a data loss is still waiting for. It also asks
-- the caller to help: to upload missing pieces of their manifests (their lists of leases), and to
-- reclaim those leases. `main.lua` calls `survey_awaited`, whose result is a survey:
--
--   count         how many processes are awaited
--   names         all of them, or a sample, with the latest expiry last
--   wait_end      when the wait for them is expected to end
--   extend_from   from when leases may be extended, because no old primary serves any of these
--                 processes; nil if that is unknown
--   reclaim_from  from when the leases of the first of them can be restored on its behalf, or nil
--   incomplete    a line `<last stored piece> <process>` for each manifest that lacks pieces
--
-- If every process examined every absent one, the load would be quadratic. So a survey of many
-- processes is cached for SURVEY_TTL, or until more become awaited, in the field SURVEY_FIELD:
--
--   `<epoch start> <valid until> <count> <wait_end> <extend_from> <reclaim_from>`, with 0 for nil,
--   and then the lines of `incomplete`
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `../mod.rs`). Names from other files:
--   arguments.lua    awaited_key, manifests_key, now_us, caller
--   state.lua        epoch_start, to_reclaim, to_upload, SURVEY_FIELD
--   registry.lua     read_entries
--   old_primary.lua  is_in_renewal_pause, unknown_process_deadline
--   absent.lua       examine_absent
--   assignment.lua   read_assignment, assign_to_caller, offer_reclaim

-- Every heartbeat examines up to this many processes itself.
local SAMPLE_SIZE = 5
-- One second.
local SURVEY_TTL = {{renewal_pause}}

-- A survey that only counts and names the processes. `entries` alternates between processes and
-- their expiries, in the order of expiry.
local function list_awaited(entries)
  local latest_expiry = tonumber(entries[#entries] or 0)
  local survey = { count = #entries / 2, names = {}, wait_end = latest_expiry }
  for i = 1, #entries, 2 do survey.names[#survey.names + 1] = entries[i] end
  return survey
end

-- The later of two times, or nil if either is unknown.
local function later_if_known(first, second)
  return first and second and math.max(first, second)
end

-- Examines each of these processes. One caller at a time has the assignment to reclaim for absent
-- processes (see `assignment.lua`). If that is available, this caller gets the work that is due.
local function survey_and_assign(entries, own_manifest, assignment)
  local survey = {
    names = {},
    wait_end = 0,
    extend_from = unknown_process_deadline(),
    incomplete = {},
  }
  -- A caller that has just returned gets the time to upload the pieces of others' manifests, even
  -- if the wait for those processes is over.
  local is_uploading = caller.copy.is_uploaded or next(caller.pieces)

  for i = 1, #entries, 2 do
    local process = entries[i]
    local absent = examine_absent(process, entries[i + 1], assignment, is_uploading)

    -- Even after its time is up, a process is awaited for an outstanding reclaim or upload.
    local needs_reclaim, needs_pieces = absent.state == 'ready', absent.state == 'needs_pieces'
    local is_still_awaited = absent.wait_end > now_us or needs_reclaim or needs_pieces
    if is_still_awaited then
      survey.names[#survey.names + 1] = process
      survey.wait_end = math.max(survey.wait_end, absent.wait_end)
      survey.extend_from = later_if_known(survey.extend_from, absent.old_primary_until)
    end

    if needs_pieces then
      survey.incomplete[#survey.incomplete + 1] = string.format('%d %s', absent.last_piece, process)
    end

    if needs_reclaim then
      survey.reclaim_from = math.min(survey.reclaim_from or math.huge, absent.reclaim_from)
      if assignment.is_available then offer_reclaim(process, absent, own_manifest) end
    end
  end

  if #to_reclaim > 0 then assign_to_caller(assignment) end
  survey.count = #survey.names
  return survey
end

local function store_survey(survey)
  -- Unless a reclaim is outstanding, the epoch may open at `wait_end`, which needs a new survey.
  local valid_until = now_us + SURVEY_TTL
  if not survey.reclaim_from then valid_until = math.min(valid_until, survey.wait_end) end

  local head = string.format('%s %d %d %d %d %d', epoch_start, valid_until, survey.count,
    survey.wait_end, survey.extend_from or 0, survey.reclaim_from or 0)
  local lines = table.concat(survey.incomplete, '\n')
  redis.call('HSET', manifests_key, SURVEY_FIELD, head .. '\n' .. lines)
end

-- Asks the caller for the pieces that a cached survey lists as missing, as `examine_absent` does
-- for a new one. Any process may be the only one that has such a piece.
local function request_uploads(incomplete)
  for last, process in string.gmatch(incomplete, '(%d+) ([^\n]+)') do
    if process ~= caller.name then
      to_upload[#to_upload + 1], to_upload[#to_upload + 2] = process, tonumber(last)
    end
  end
end

-- Returns the cached survey with the names of this sample, or nil if the caller needs a new one.
local function reuse_survey(sample, assignment)
  local text = redis.call('HGET', manifests_key, SURVEY_FIELD) or ''
  local valid_until, count, wait_end, extend_from, reclaim_from, incomplete =
    string.match(text, '^' .. epoch_start .. ' (%d+) (%d+) (%d+) (%d+) (%d+)\n(.*)$')
  if not valid_until or now_us >= tonumber(valid_until) then return nil end

  -- The caller would change the result, by uploading pieces or by taking on a reclaim.
  local uploads_pieces = next(caller.pieces)
  local is_reclaim_due = reclaim_from ~= '0' and now_us >= tonumber(reclaim_from)
  if uploads_pieces or (is_reclaim_due and assignment.is_available) then return nil end

  request_uploads(incomplete)

  local survey = list_awaited(sample)
  survey.count = tonumber(count)
  survey.wait_end = tonumber(wait_end)
  if extend_from ~= '0' then survey.extend_from = tonumber(extend_from) end
  return survey
end

local function survey_awaited(own_manifest)
  -- A caller without a manifest uses `full_quarantine()`. That outlasts every lease, so nobody
  -- reclaims for an absent process.
  if not own_manifest then
    local survey = list_awaited(read_entries(awaited_key, 0))
    survey.extend_from = unknown_process_deadline()
    return survey
  end

  -- Read two more entries than needed: one shows whether the sample has all processes, and the
  -- other may be the dummy entry that the set has in a Cluster.
  local sample = read_entries(awaited_key, -SAMPLE_SIZE - 2)
  -- Without any process, nothing looks at the assignment.
  local assignment
  if #sample > 0 then assignment = read_assignment() end

  local is_complete = #sample / 2 <= SAMPLE_SIZE
  if is_complete then return survey_and_assign(sample, own_manifest, assignment) end

  -- In the epoch's first second, no reclaim is due, so the sample will do. But an old primary may
  -- serve a process outside the sample for longer, so `extend_from` is unknown.
  if is_in_renewal_pause() then
    local survey = survey_and_assign(sample, own_manifest, assignment)
    survey.extend_from = nil
    return survey
  end

  local survey = reuse_survey(sample, assignment)
  if not survey then
    survey = survey_and_assign(read_entries(awaited_key, 0), own_manifest, assignment)
    store_survey(survey)
  end
  return survey
end
