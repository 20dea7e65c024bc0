-- The manifests: what each registered process holds, so that others can reclaim it if that process is absent.
-- `manifests` is a hash, process to manifest. `manifest_ends` is a sorted set, process to the latest end that any entry of it had. A manifest stays that
-- long, also an empty one: it outranks the copies that others remember.
-- A manifest begins with the line `n1 <written> <setup> <number> <rest> <kind>`; see `manifest.rs`. If its kind ends in `<first>x<last>`, its
-- leases are in these pieces: the fields `<id of the process> <number>` of the same hash. The field `<id>` says from which to which
-- the server has. `lasting` is a sorted set: such an id, or `revoked <lease id>`, to its end.

local function read_manifest(text)
  local written, setup, number, rest, kind, first, last, leases =
    string.match(text or '', '^n1 (%d+) (%w+) (%d+) (%d+) (%a+)(%d*)x?(%d*)\n()')
  if not written then return nil end
  first, last = tonumber(first), tonumber(last)
  local has_pieces = last and first <= last
  return { text = text, written = tonumber(written), setup = setup, number = tonumber(number), rest = tonumber(rest), kind = kind,
    first = first, last = last, has_pieces = has_pieces, empty = leases > #text and not has_pieces }
end

local function id_of(process)
  return string.match(process, '^%x*')
end

local function stored_manifest(process)
  return read_manifest(redis.call('HGET', manifests, process))
end

local function kept_until(process)
  return tonumber(redis.call('ZSCORE', manifest_ends, process) or 0)
end

-- Removes the pieces before `first`, and adds those of `more` that follow the last one. Returns the last one.
local function update_pieces(id, first, more)
  local before = redis.call('HGET', manifests, id) or '1 0'
  local from, to = string.match(before, '(%d+) (%d+)')
  for n = from, math.min(to, first - 1) do redis.call('HDEL', manifests, id .. ' ' .. n) end
  from, to = math.max(from, first), math.max(to, first - 1)
  while more and more[to + 1] do
    to = to + 1
    redis.call('HSET', manifests, id .. ' ' .. to, more[to])
  end
  if first == math.huge then
    redis.call('HDEL', manifests, id)
  elseif from .. ' ' .. to ~= before then
    redis.call('HSET', manifests, id, from .. ' ' .. to)
  end
  return to
end

local function drop_pieces(id)
  update_pieces(id, math.huge)
  redis.call('ZREM', lasting, id)
end

-- Stores a manifest, unless there is a later one. `ends`: until when its process is registered.
local function store_manifest(process, manifest, ends)
  local stored = stored_manifest(process)
  if stored and stored.number > manifest.number then return false end
  ends = math.max(ends, kept_until(process))
  manifest.is_stored = ends > tonumber(now)
  if manifest.is_stored then
    ends = string.format('%d', ends)
    redis.call('HSET', manifests, process, manifest.text)
    redis.call('ZADD', manifest_ends, ends, process)
    if manifest.has_pieces then
      redis.call('ZADD', lasting, ends, id_of(process))
    elseif stored and stored.has_pieces then
      drop_pieces(id_of(process))
    end
  end
  return true
end

-- Stores the pieces that the caller brings for a stored manifest, and asks for those that it still lacks.
local function complete(process, manifest)
  if manifest and manifest.has_pieces then
    local last = update_pieces(id_of(process), manifest.first, caller.pieces[process])
    if last < manifest.last then wanted[#wanted + 1], wanted[#wanted + 2] = process, last end
  end
  caller.pieces[process] = nil
end

local function store_revocations()
  local new = 0
  for left, id in string.gmatch(caller.revocations, '(%d+) (%x+)') do
    new = new + redis.call('ZADD', lasting, 'NX', string.format('%d', at + left), 'revoked ' .. id)
  end
  if new > 0 then redis.call('HSET', manifests, 'revoked', now) end
end

-- The manifest that stands for an entry with this end. Older versions remember entries without manifests,
-- so an entry can be much newer than the manifest that a snapshot has brought back.
local function manifest_for(process, ends)
  local manifest = stored_manifest(process)
  return manifest and tonumber(ends) <= kept_until(process) + {{doubt}} + {{confirmed}} and manifest
end

-- The last moment at which an old primary may serve the writer of this manifest.
local function served_until(manifest)
  if manifest.setup == 'sentinels' then
    return math.max(since + {{renewal_pause}}, math.min(since + {{renewal_pause}} + {{confirmed}}, caller.followed or math.huge))
  end
  local margin = tonumber(manifest.setup) or 0
  return math.max(since + {{renewal_pause}}, math.min(manifest.written, tonumber(since)) + margin)
end

local function tidy_manifests()
  for _, process in ipairs(redis.call('ZRANGEBYSCORE', manifest_ends, '-inf', now, 'LIMIT', '0', '100')) do
    redis.call('HDEL', manifests, process)
    redis.call('ZREM', manifest_ends, process)
  end
  for _, name in ipairs(redis.call('ZRANGEBYSCORE', lasting, '-inf', now, 'LIMIT', '0', '100')) do
    if string.find(name, '^revoked ') then redis.call('ZREM', lasting, name) else drop_pieces(name) end
  end
  keep_in_use(lasting, '{{keep}}')
  keep_in_use(manifests, '{{keep}}')
  keep_in_use(manifest_ends, '{{keep}}')
end

