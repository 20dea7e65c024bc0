-- In a large fleet, only some processes read the whole registry in each heartbeat. The others get a summary, and so remember that there
-- are holders whom they can't name. A new epoch awaits those under one entry, until it has a registry that is recent enough.
-- Three fields of `manifests` have times: `needs`, from when such a registry must be; `has`, from when the latest one is; and `read`, when a
-- process of a large fleet has last got the registry.
local UNNAMED = '0 processes whose list nobody has brought yet'

local function time_in(field)
  return tonumber(string.match(redis.call('HGET', manifests, field) or '', '%d+$') or '') or 0
end

local function raise_time(field, time)
  if time > 0 and time > time_in(field) then redis.call('HSET', manifests, field, string.format('%d', time)) end
end

local function awaits_unnamed()
  return redis.call('ZSCORE', awaited, UNNAMED)
end

-- The registry that the server has kept itself is as recent as its latest manifest. `registered`: pairs of a process and its end.
local function keep_registry(registered)
  local written = 0
  for i = 1, #registered, 2 do
    local manifest = stored_manifest(registered[i])
    written = math.max(written, manifest and manifest.written or 0)
  end
  if written > 0 and not awaits_unnamed() then raise_time('has', written) end
end

-- Adds or removes the entry, in a closed epoch. `brought` is empty, or what a client remembers: `<when it has read the registry> <from when
-- a registry is needed> <for how many µs more unnamed processes may hold something>`.
local function await_unnamed(brought)
  local read, needs, left = string.match(brought, '^(%d+) (%d+) (%d+)$')
  raise_time('has', tonumber(read or 0))
  if left and left ~= '0' then
    raise_time('needs', tonumber(needs))
    redis.call('ZADD', awaited, 'GT', string.format('%d', now + left), UNNAMED)
  end
  -- The scripts of an older version may have recorded a registry in `merged`.
  if awaits_unnamed() and math.max(time_in('has'), time_in('merged')) >= time_in('needs') then
    redis.call('ZREM', awaited, UNNAMED)
  end
end

-- Whether the registry is longer than `most`, and another process has just got it. So there is always somebody with a recent one, also
-- while few reach the server, or few are of a version that says so.
local function is_left_to_others(most)
  if most == 'all' then return false end
  local is_long = redis.call('ZRANGE', here, most, most)[1] or redis.call('ZRANGE', awaited, most, most)[1]
  if is_long and math.abs(now - time_in('read')) < {{renewal_pause}} then return true end
  redis.call('HSET', manifests, 'read', now)
end

-- What the caller `name` gets in place of the registry, if that is incomplete or left to others: {until when others may hold something,
-- from when a registry is needed if it is incomplete, else 0}.
local function summary(name, most, is_closed)
  local is_incomplete = is_closed and awaits_unnamed()
  if not (is_incomplete or is_left_to_others(most)) then return false end
  local ends = 0
  for _, key in ipairs({here, awaited}) do
    local last = redis.call('ZRANGE', key, -3, -1, 'WITHSCORES')
    for i = 1, #last, 2 do
      if last[i] ~= name and last[i] ~= '-' then ends = math.max(ends, tonumber(last[i + 1])) end
    end
  end
  return {ends, is_incomplete and time_in('needs') or 0}
end

