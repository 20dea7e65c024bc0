-- The manifests: what each registered process holds, so that others can reclaim it if that process is absent.
-- `notes` is a hash, process to manifest. `noted` is a sorted set, process to the latest end that any entry of it had. A manifest stays that
-- long, also an empty one: it outranks the copies that others remember.
-- A manifest begins with the line `n1 <written> <setup> <number> <rest> <kind>`; see `note.rs`. If its kind ends in `<first>x<last>`, its
-- leases are in these pieces: the fields `<id of the process> <number>` of the same hash. The field `<id>` says from which to which
-- the server has. `lasting` is a sorted set: such an id, or `revoked <lease id>`, to its end.

local function read_note(text)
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

local function stored_note(process)
  return read_note(redis.call('HGET', notes, process))
end

local function noted_until(process)
  return tonumber(redis.call('ZSCORE', noted, process) or 0)
end

-- Removes the pieces before `first`, and adds those of `more` that follow the last one. Returns the last one.
local function update_pieces(id, first, more)
  local before = redis.call('HGET', notes, id) or '1 0'
  local from, to = string.match(before, '(%d+) (%d+)')
  for n = from, math.min(to, first - 1) do redis.call('HDEL', notes, id .. ' ' .. n) end
  from, to = math.max(from, first), math.max(to, first - 1)
  while more and more[to + 1] do
    to = to + 1
    redis.call('HSET', notes, id .. ' ' .. to, more[to])
  end
  if first == math.huge then
    redis.call('HDEL', notes, id)
  elseif from .. ' ' .. to ~= before then
    redis.call('HSET', notes, id, from .. ' ' .. to)
  end
  return to
end

local function drop_pieces(id)
  update_pieces(id, math.huge)
  redis.call('ZREM', lasting, id)
end

-- Stores a note, unless there is a later one. `ends`: until when its process is listed.
local function store_note(process, note, ends)
  local stored = stored_note(process)
  if stored and stored.number > note.number then return false end
  ends = math.max(ends, noted_until(process))
  note.is_stored = ends > tonumber(now)
  if note.is_stored then
    ends = string.format('%d', ends)
    redis.call('HSET', notes, process, note.text)
    redis.call('ZADD', noted, ends, process)
    if note.has_pieces then
      redis.call('ZADD', lasting, ends, id_of(process))
    elseif stored and stored.has_pieces then
      drop_pieces(id_of(process))
    end
  end
  return true
end

-- Stores the pieces that the caller brings for a stored note, and asks for those that it still lacks.
local function complete(process, note)
  if note and note.has_pieces then
    local last = update_pieces(id_of(process), note.first, caller.pieces[process])
    if last < note.last then wanted[#wanted + 1], wanted[#wanted + 2] = process, last end
  end
  caller.pieces[process] = nil
end

local function store_revocations()
  local new = 0
  for left, id in string.gmatch(caller.revocations, '(%d+) (%x+)') do
    new = new + redis.call('ZADD', lasting, 'NX', string.format('%d', at + left), 'revoked ' .. id)
  end
  if new > 0 then redis.call('HSET', notes, 'revoked', now) end
end

-- The note that stands for an entry with this end. Older versions remember entries without notes,
-- so an entry can be much newer than the note that a snapshot has brought back.
local function note_for(process, ends)
  local note = stored_note(process)
  return note and tonumber(ends) <= noted_until(process) + {{doubt}} + {{vouched}} and note
end

-- The last moment at which an old primary may serve the writer of this note.
local function served_until(note)
  if note.setup == 'sentinels' then return since + {{grace}} + {{vouched}} end
  local margin = tonumber(note.setup) or 0
  return math.max(since + {{grace}}, math.min(note.written, tonumber(since)) + margin)
end

local function tidy_notes()
  for _, process in ipairs(redis.call('ZRANGEBYSCORE', noted, '-inf', now, 'LIMIT', 0, 100)) do
    redis.call('HDEL', notes, process)
    redis.call('ZREM', noted, process)
  end
  for _, name in ipairs(redis.call('ZRANGEBYSCORE', lasting, '-inf', now, 'LIMIT', 0, 100)) do
    if string.find(name, '^revoked ') then redis.call('ZREM', lasting, name) else drop_pieces(name) end
  end
  keep_in_use(lasting, '{{keep}}')
  keep_in_use(notes, '{{keep}}')
  keep_in_use(noted, '{{keep}}')
end

