-- Finds out what a closed epoch is waiting for. The result is a survey:
--
--   count        how many processes are awaited
--   names        all of them, or a sample, with the latest expiry last
--   ends         when the wait for them is expected to end
--   extend_from  from when leases may be extended, or a false value if that is unknown
--   due          from when the first of them can be reclaimed for, or nil
--   incomplete   a line `<last stored piece> <process>` for each manifest that lacks pieces
--
-- If every process examined every absent one, the load would be quadratic. So a survey of many
-- processes is stored for a second, in a field of `manifests_key` that is deleted if more arrive:
--
--   extends  `<epoch start> <valid until> <count> <ends> <extend from or 0> <due or 0>`, and the
--            lines of `incomplete`

-- Every heartbeat examines up to this many processes itself.
local SAMPLE_SIZE = 5

-- Takes a flat array of processes and their expiries, and reads nothing else.
local function list_awaited(entries)
  local survey = { count = #entries / 2, names = {}, wait_end = tonumber(entries[#entries] or 0) }
  for i = 1, #entries, 2 do survey.names[#survey.names + 1] = entries[i] end
  return survey
end

-- Examines each of these processes, and assigns the due ones to the caller if it is its turn.
local function examine_all(entries, own_manifest, assignment)
  local survey = {
    names = {},
    wait_end = 0,
    extend_from = unknown_process_deadline(own_manifest),
    incomplete = {},
  }
  -- A caller that has just returned gets the time to upload its pieces, even after the limit.
  local is_uploading = caller.copy_index < caller.removals_index or next(caller.pieces)

  for i = 1, #entries, 2 do
    local process = entries[i]
    local absent = examine_absent(process, entries[i + 1], assignment, is_uploading)

    if absent.wait_end > now_us or absent.manifest or absent.last_piece then
      survey.names[#survey.names + 1] = process
      survey.wait_end = math.max(survey.wait_end, absent.wait_end)
      survey.extend_from =
        survey.extend_from and absent.old_primary_until and math.max(survey.extend_from, absent.old_primary_until)
    end

    if absent.last_piece then
      survey.incomplete[#survey.incomplete + 1] = string.format('%d %s', absent.last_piece, process)
    end

    if absent.manifest then
      survey.reclaim_from = math.min(survey.reclaim_from or absent.reclaim_from, absent.reclaim_from)
      if assignment.is_available then offer_reclaim(process, absent, own_manifest) end
    end
  end

  if #to_reclaim > 0 then assign_to_caller(assignment) end
  survey.count = #survey.names
  return survey
end

local function store_survey(survey)
  local valid_until = survey.reclaim_from and now_us + {{renewal_pause}}
    or math.min(now_us + {{renewal_pause}}, survey.wait_end)
  local head = string.format('%s %d %d %d %d %d', epoch_start, valid_until, survey.count,
    survey.wait_end, survey.extend_from or 0, survey.reclaim_from or 0)
  local lines = table.concat(survey.incomplete, '\n')
  redis.call('HSET', manifests_key, 'extends', head .. '\n' .. lines)
end

-- Returns the stored survey with the names of this sample, unless the caller needs a new one.
local function load_survey(sample, assignment)
  local valid_until, count, ends, extend_from, due, incomplete =
    string.match(redis.call('HGET', manifests_key, 'extends') or '',
      '^' .. epoch_start .. ' (%d+) (%d+) (%d+) (%d+) (%d+)\n(.*)$')
  if not valid_until or now_us >= tonumber(valid_until) or next(caller.pieces) then return nil end
  if due ~= '0' and now_us >= tonumber(due) and assignment.is_available then return nil end

  -- Any process may be the only one that has a missing piece.
  for last, process in string.gmatch(incomplete, '(%d+) ([^\n]+)') do
    if process ~= caller.name then
      to_upload[#to_upload + 1], to_upload[#to_upload + 2] = process, tonumber(last)
    end
  end

  local survey = list_awaited(sample)
  survey.count = tonumber(count)
  survey.wait_end = tonumber(ends)
  survey.extend_from = extend_from ~= '0' and tonumber(extend_from)
  return survey
end

local function survey_awaited(own_manifest)
  -- A full quarantine outlasts every lease, so nobody reclaims for an absent process.
  if not own_manifest then
    local survey = list_awaited(read_entries(awaited_key, 0))
    survey.extend_from = unknown_process_deadline(own_manifest)
    return survey
  end

  -- One more entry shows whether the sample is complete, and another may be the dummy.
  local sample = read_entries(awaited_key, -SAMPLE_SIZE - 2)
  local assignment = #sample > 0 and read_assignment()
  if #sample <= 2 * SAMPLE_SIZE then return examine_all(sample, own_manifest, assignment) end

  -- Nobody is due yet, but a process outside the sample may have a later deadline.
  if is_in_renewal_pause() then
    local survey = examine_all(sample, own_manifest, assignment)
    survey.extend_from = false
    return survey
  end

  local survey = load_survey(sample, assignment)
  if not survey then
    survey = examine_all(read_entries(awaited_key, 0), own_manifest, assignment)
    store_survey(survey)
  end
  return survey
end
