-- The processes that a closed epoch awaits: from when others may reclaim for them, and from when leases may be extended.

-- So many of the awaited stand for all while nothing is to be decided.
local FEW = 5

-- The caller has reclaimed the leases of these processes, so it has all their pieces. The others need those for the next epoch.
local function note_reclaimed()
  for number, other in string.gmatch(caller.reclaimed_for, '(%d+) ([^\n]+)') do
    local ends, manifest = redis.call('ZSCORE', awaited, other), stored_manifest(other)
    if closed == '0' then
      complete(other, manifest)
    elseif ends and manifest and manifest.number == tonumber(number) then
      redis.call('ZREM', awaited, other)
      register_absent(other, ends)
    end
  end
end

local function is_first_second()
  return at < since + {{renewal_pause}}
end

-- From when leases may be extended, if an earlier call has worked that out, and nobody can be due yet.
local function known_extension()
  return closed ~= '0' and not is_first_second() and at < since + {{renewal_pause}} + {{doubt}}
    and tonumber(string.match(redis.call('HGET', manifests, 'extends') or '', '^' .. since .. ' (%d+)$') or '')
end

-- One process at a time reclaims for the absent, and keeps its assignment while it makes progress. The field `turn` of `manifests` is
-- `<since> <until when> <when the work last went on> <process>`.
local function read_assignment(is_needed)
  local text = is_needed and redis.call('HGET', manifests, 'turn') or ''
  local ends, progressed, process = string.match(text, '^' .. since .. ' (%d+) (%d+) (.*)$')
  return {
    is_callers = process == caller.name,
    is_free = at >= tonumber(ends or 0),
    progressed = caller.has_progressed and at or tonumber(progressed or 0),
  }
end

local function give_assignment(assignment)
  if assignment.is_callers and assignment.progressed ~= at then return end
  redis.call('HSET', manifests, 'turn', string.format('%s %d %d %s', since, at + caller.assignment_lasts, assignment.progressed, caller.name))
end

-- Puts the processes of `missing` that are due into `absent`, and lowers the others' ends in `missing` to when they will be due. A process
-- is due when it can no longer rely on a lease that its manifest lacks. `extends`: from when leases may be extended, as far as is known.
-- Returns that time, or nothing if an old primary may serve one of these processes for any time.
local function find_due(missing, own, assignment, extends)
  for i = 1, #missing, 2 do
    local process = missing[i]
    local manifest = manifest_for(process, missing[i + 1])
    -- No old primary serves anybody after a restart.
    local served = manifest and served_until(manifest) or (process == UNNAMED and not server.may_be_successor and since + {{renewal_pause}})
    extends = extends and served and math.max(extends, served)
    if manifest then
      -- With pieces, `rest` is for those who don't have them all.
      local due = math.max(served + {{doubt}}, manifest.has_pieces and 0 or manifest.written + manifest.rest)
      if not is_first_second() then complete(process, manifest) end
      if (assignment.is_callers or assignment.is_free) and at >= due and room > 0 and (manifest.empty or manifest.kind == own.kind) then
        absent[#absent + 1], absent[#absent + 2], room = process, manifest.text, room - #manifest.text
      end
      -- If none of these leases has been reclaimed for a while, nobody is able to.
      if at < math.max(due, assignment.progressed) + {{doubt}} then missing[i + 1] = string.format('%d', math.min(due, missing[i + 1])) end
    end
  end
  return extends
end

-- Until when an old primary may serve a process that nobody knows, and miss an extension. Nothing if that is for the whole margin.
-- `own` is the caller's manifest, which it lacks under a full quarantine.
local function unknown_served_until(own)
  if caller.setup == 'sentinels' and (server.may_be_successor or not own) then
    return math.max(since + {{renewal_pause}}, math.min(since + {{confirmed}}, caller.followed or math.huge))
  end
  if own or not server.may_be_successor then return since + {{renewal_pause}} end
  return {{cluster}} and since + {{confirmed}}
end

-- Decides about the awaited processes of a closed epoch, and returns from when leases may be extended. `is_sample`: `missing` has only a
-- few of them. `known`: what `known_extension` has answered.
local function judge_awaited(missing, is_sample, known, own)
  local assignment = read_assignment(not is_sample)
  if not own then return unknown_served_until(own) end
  local may_be_more = is_first_second() and #missing == 2 * FEW
  local extends = find_due(missing, own, assignment, known or not may_be_more and unknown_served_until(own))
  if #absent > 0 then give_assignment(assignment) end
  if extends and not is_sample and #missing > 2 * FEW then
    redis.call('HSET', manifests, 'extends', string.format('%s %d', since, extends))
  end
  return extends
end

