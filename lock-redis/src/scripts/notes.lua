-- Notes: what each listed process holds, so that others can restate it if that process is absent.
-- KEYS: 4 a hash, process to note; 5 a sorted set, process to the latest end that any entry of it
-- had. A note stays that long, also an empty one: it outranks the copies that others remember.
-- A note begins with the line `n1 <written> <setup> <number> <rest> <kind>`; see `note.rs`.
local notes, noted = KEYS[4], KEYS[5]

local function read_note(text)
  local written, setup, number, rest, kind, leases =
    string.match(text or '', '^n1 (%d+) (%w+) (%d+) (%d+) (%w+)\n()')
  if not written then return nil end
  return { text = text, written = tonumber(written), setup = setup, number = tonumber(number),
    rest = tonumber(rest), kind = kind, empty = leases > #text }
end

local function stored_note(process)
  return read_note(redis.call('HGET', notes, process))
end

local function noted_until(process)
  return tonumber(redis.call('ZSCORE', noted, process) or 0)
end

-- Stores a note, unless there is a later one. `ends`: until when its process is listed.
local function store_note(process, note, ends)
  local stored = stored_note(process)
  if stored and stored.number > note.number then return false end
  ends = math.max(ends, noted_until(process))
  if ends > tonumber(now) then
    redis.call('HSET', notes, process, note.text)
    redis.call('ZADD', noted, string.format('%d', ends), process)
  end
  return true
end

-- The note that stands for an entry with this end. Older versions remember entries without notes,
-- so an entry can be much newer than the note that a snapshot has brought back.
local function note_for(process, ends)
  local note = stored_note(process)
  return note and tonumber(ends) <= noted_until(process) + {{doubt}} + {{vouched}} and note
end

-- The last moment at which an old primary may serve the writer of this note.
local function served_until(note, since)
  if note.setup == 'sentinels' then return since + {{grace}} + {{vouched}} end
  local margin = tonumber(note.setup) or 0
  return math.max(since + {{grace}}, math.min(note.written, since) + margin)
end

local function tidy_notes()
  for _, process in ipairs(redis.call('ZRANGEBYSCORE', noted, '-inf', now, 'LIMIT', 0, 100)) do
    redis.call('HDEL', notes, process)
    redis.call('ZREM', noted, process)
  end
  keep_in_use(notes, '{{keep}}')
  keep_in_use(noted, '{{keep}}')
end

