-- The registry: who may hold leases.

-- Pairs of a process and its end, from the place `first` on.
local function entries(key, first)
  local all = redis.call('ZRANGE', key, first, '-1', 'WITHSCORES')
  if all[#all - 1] == '-' then all[#all], all[#all - 1] = nil, nil end
  return all
end

local function clear(key)
  redis.call('ZREMRANGEBYSCORE', key, '-inf', '(inf')
end

-- While a slot of a Cluster moves, a name that is missing can't be used. So each name has an entry that never ends.
local function add_dummies()
  for _, key in ipairs({here, awaited, manifest_ends, lasting}) do redis.call('ZADD', key, 'inf', '-') end
  redis.call('HSET', manifests, '-', '')
end

-- Whether the caller's copy of the registry is worth merging. After a restart each process brings much the same copy, and one that was
-- read earlier than a merged one has no news.
local function has_news()
  local from, read = string.match(caller.copy_from, '^(%S+) (%d+)$')
  if closed == '0' or not from then return closed ~= '0' or caller.knows == 'new' end
  local merged = string.match(redis.call('HGET', manifests, 'merged') or '', '^' .. since .. ' ' .. from .. ' (%d+)$')
  return not (merged and tonumber(merged) >= tonumber(read)) and redis.call('HSET', manifests, 'merged', since .. ' ' .. caller.copy_from)
end

-- The ids of the absent processes that others have registered in this epoch, each after a space. The field `absent` of `manifests` has
-- them behind `<since>`.
local function absent_ids()
  return string.match(redis.call('HGET', manifests, 'absent') or '', '^' .. since .. '( .*)$') or ''
end

-- Registers a process for which another one reclaims, so that the next epoch finds its manifest again.
local function register_absent(process, ends)
  redis.call('ZADD', here, 'GT', ends, process)
  local ids, id = absent_ids(), id_of(process)
  if not string.find(ids, id, 1, true) then redis.call('HSET', manifests, 'absent', since .. ids .. ' ' .. id) end
end

-- Adds the processes that the caller remembers, if they are not back and this epoch has no manifest of them that is as recent. `own` is the
-- caller's manifest.
local function merge_remembered(own)
  if not (ARGV[caller.first_remembered] and has_news()) then return end
  redis.call('HDEL', manifests, 'extends')
  local where, ids = {}, absent_ids()
  for _, key in ipairs({awaited, here}) do
    for _, other in ipairs(redis.call('ZRANGE', key, 0, -1)) do where[other] = key end
  end
  for i = caller.first_remembered, #ARGV, 3 do
    local other, ends, manifest = ARGV[i], at + ARGV[i + 1], read_manifest(ARGV[i + 2])
    local is_back = where[other] == here and not (manifest and ids ~= '' and string.find(ids, id_of(other), 1, true))
    local is_listed = where[other] == here or where[other] == awaited and closed ~= '0'
    local stored = manifest and is_listed and not is_back and stored_manifest(other)
    local is_known = is_back or (stored and stored.number >= manifest.number)
    if not is_known and (not manifest or store_manifest(other, manifest, ends)) then
      if closed ~= '0' then
        if where[other] == here then redis.call('ZREM', here, other) end
        redis.call('ZADD', awaited, 'GT', string.format('%d', ends), other)
      elseif own and manifest and manifest.kind == own.kind then
        -- It is too late to await this process. Its leases still come back on the keys that nobody has taken since.
        register_absent(other, string.format('%d', ends))
        absent[#absent + 1], absent[#absent + 2] = other, manifest.text
        complete(other, manifest)
      end
    end
  end
end

-- Renews the caller's entry, stores its manifest, and returns the entry's end. `is_alone`: the server is open and has no replica.
local function register(own, is_alone)
  local before = redis.call('ZSCORE', here, caller.name)
  local lasts = tonumber(is_alone and caller.holds_for or caller.holds_for_elsewhere)
  local ends = lasts > 0 and at + lasts or 0
  -- A late copy of a call neither removes nor shortens an entry that was written since.
  if before and before ~= caller.registered_until then ends = math.max(ends, tonumber(before)) end
  -- Even an empty manifest must outlast the copies that others remember, also those of an earlier epoch.
  local remembered = math.max(tonumber(caller.registered_until) or 0, caller.knows == 'new' and at + caller.holds_for_elsewhere or 0)
  if own and store_manifest(caller.name, own, math.max(ends, remembered)) and own.is_stored then
    complete(caller.name, own)
  end
  ends = string.format('%d', ends)
  if caller.is_reclaiming and closed ~= '0' and not before then
    redis.call('ZADD', awaited, 'GT', ends, caller.name)
  else
    redis.call('ZREM', awaited, caller.name)
    if ends == '0' then redis.call('ZREM', here, caller.name) else redis.call('ZADD', here, ends, caller.name) end
  end
  return ends
end

-- The first release keeps no registry, so one entry stands for all its processes.
local function register_older_versions()
  if older and redis.call('GET', older) then
    redis.call('ZADD', here, string.format('%d', at + caller.older_versions_hold_for), 'older')
  end
end

local function remove_ended_entries()
  redis.call('ZREMRANGEBYSCORE', here, '-inf', now)
  redis.call('ZREMRANGEBYSCORE', awaited, '-inf', now)
end

-- {process, end, manifest} for each process but the caller. If not all manifests fit, each call gets other ones.
local function read_registry(with_manifests)
  local others = {}
  for _, key in ipairs({awaited, here}) do
    local all = entries(key, 0)
    for step = 1, #all / 2 do
      local i = (at + step) % (#all / 2) * 2 + 1
      if all[i] ~= caller.name then
        local manifest = with_manifests and room > 0 and manifest_for(all[i], all[i + 1])
        room = room - (manifest and #manifest.text or 0)
        others[#others + 1] = {all[i], all[i + 1], manifest and manifest.text or ''}
      end
    end
  end
  return others
end

