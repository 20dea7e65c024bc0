-- The roll call: who may hold something is listed, and when a new epoch of the server begins, those
-- who were listed are awaited before anything new is granted. Both lists: the process, and until
-- when it may hold something, in µs.
-- KEYS: 1 this epoch, `<mark> <since> <until when it is closed, 0 if it grants>` (in a Cluster also
-- when that was written) or an operator's `open`; 2 who is here; 3 who is awaited; 4 to 6 see
-- `notes.lua`; 7 what older versions leave when they connect.
-- ARGV:
--  1 the mark
--  2 since when the client knows this epoch; `new` if it comes, `back` if it comes from a later one,
--    `kept <since>` if it knows it as open from a list that had another name. A client that has
--    used such a list in this epoch, open or not, adds ` after <flushes>`
--  3 its name
--  4 until when it was listed last, if this call may shorten that
--  5 for how long it may hold something; 6 the same where an old primary may go on
--  7 how long a new epoch stays closed at the least
--  8 the latest time that it has seen
--  9 for how long an older version may hold something
-- 10 `all` to get all processes with their notes, or a number to get them only if they are no more, and else a summary
-- 11 its note from the number on; empty if it neither writes nor reads notes
-- 12 the setup for that note; 13 the same if the server has replicas
-- 14 a line `<number of the note> <process>` for each absent process whose leases it has restated
-- 15 `restating` if it is to be awaited until its next call
-- 16 a line `<µs> <lease id>` for each revocation that it brings
-- 17 `<epoch> <µs>`: where and when it has read the whole list that it remembers, if it has
-- 18 what it remembers of a large fleet; see `fleet.lua`
-- 19 for how long a turn to restate for the absent lasts, if it gets one; 20 `1` if that work has gone on since its last call
-- 21 how many pieces of notes it brings, and three for each: process, number, text
-- and three for each process that it remembers: name, for how long that may hold something, note.
-- Answers {0} if this is another epoch, {1} if it began again since the client came, else {2, now,
-- since, closed, listed until, awaited, others, 1 if it grants and has no replica, from when leases
-- may be extended (0: unknown), the notes to restate, `INFO replication`, by turns a process whose pieces are wanted
-- and the last one that the server has, when the last revocation came, 1 if it granted before this call, the summary}.
-- In a Cluster, `INFO replication` gets the field `flushes`: how often the server was flushed.
local at, knows, name = tonumber(now), ARGV[2], ARGV[3]
local life = KEYS[1]
local replication = server_is(ARGV[1])
if not replication then return {0} end

-- A list with a new name is missing whether the server was flushed or not.
local flushes = 0
if {{cluster}} then
  local stats = tostring(redis.pcall('INFO', 'commandstats'))
  for calls in string.gmatch(stats, 'cmdstat_flush%a+:calls=(%d+)') do flushes = flushes + calls end
  replication = string.format('%s\r\nflushes:%d', replication, flushes)
end
local knew, flushes_seen = string.match(knows, '^(.+) after (%d+)$')
if knew and tonumber(flushes_seen) ~= flushes then return {1} end
knows = knew or knows
local kept = string.match(knows, '^kept (%d+)$')

-- In a Cluster an empty list has one entry that never ends: while the slot is on its way, a name that is missing can't be used.
local function list(key, first)
  local all = redis.call('ZRANGE', key, first, -1, 'WITHSCORES')
  if all[#all - 1] == '-' then all[#all], all[#all - 1] = nil, nil end
  return all
end
local function clear(key)
  redis.call('ZREMRANGEBYSCORE', key, '-inf', '(inf')
end
if {{cluster}} then
  redis.call('ZADD', here, 'inf', '-')
  redis.call('ZADD', awaited, 'inf', '-')
  redis.call('ZADD', noted, 'inf', '-')
  redis.call('ZADD', lasting, 'inf', '-')
  redis.call('HSET', notes, '-', '')
end

local text = redis.call('GET', life) or ''
local mark, since, closed, written = string.match(text, '^(%x+) (%d+) (%d+) ?(%d*)$')
if text == 'open' then
  mark, since, closed = ARGV[1], string.match(knows, '^%d+$') or now, '0'
end
local promoted = not string.find(replication, 'second_repl_offset:-1', 1, true)
-- The same process gives its history a new name when a first replica comes, and loses nothing.
if mark and string.sub(mark, 1, 12) == string.sub(ARGV[1], 1, 12) and not promoted then mark = ARGV[1] end
local known = mark == ARGV[1]
-- Those who may hold something on the server that had this slot before: what they hold here was not lost.
if mark and not known and moved_here(mark, written) then
  clear(here)
  clear(awaited)
end
-- This life was open before its list got this name.
if kept and not (known and closed == '0') then
  clear(awaited)
  known, since, closed = true, kept, '0'
end
if tonumber(knows) and not (known and since == knows) then return {1} end
if not known or (knows == 'back' and closed == '0') then
  local listed = list(here, 0)
  keep_list(listed)
  for i = 1, #listed, 2 do redis.call('ZADD', awaited, listed[i + 1], listed[i]) end
  clear(here)
  since, closed = now, now
  -- After a flush no connection ends, so the others would notice it only with their next heartbeat.
  pcall(redis.set_repl, redis.REPL_NONE)
  redis.pcall('PUBLISH', '{{prefix}}:epoch', 'epoch')
  pcall(redis.set_repl, redis.REPL_ALL)
end

local replicas = not string.find(replication, 'connected_slaves:0', 1, true)
local own = read_note('n1 ' .. now .. ' ' .. ARGV[replicas and 13 or 12] .. ' ' .. ARGV[11])
local absent, wanted, brought = {}, {}, {}
local remembered = 22 + 3 * ARGV[21]
for i = 22, remembered - 1, 3 do
  brought[ARGV[i]] = brought[ARGV[i]] or {}
  brought[ARGV[i]][tonumber(ARGV[i + 1])] = ARGV[i + 2]
end

-- Stores the pieces that this call brings for a stored note, and asks for those that it still lacks.
local function complete(process, note)
  if note and note.has_pieces then
    local last = update_pieces(id_of(process), note.first, brought[process])
    if last < note.last then wanted[#wanted + 1], wanted[#wanted + 2] = process, last end
  end
  brought[process] = nil
end

local revoked = 0
for left, id in string.gmatch(ARGV[16], '(%d+) (%x+)') do
  revoked = revoked + redis.call('ZADD', lasting, 'NX', string.format('%d', at + left), 'revoked ' .. id)
end
if revoked > 0 then redis.call('HSET', notes, 'revoked', now) end

-- After a restart each process brings much the same list. One that was read earlier than a merged one has no news.
local function has_news()
  local from, read = string.match(ARGV[17], '^(%S+) (%d+)$')
  if closed == '0' or not from then return closed ~= '0' or knows == 'new' end
  local merged = string.match(redis.call('HGET', notes, 'merged') or '', '^' .. since .. ' ' .. from .. ' (%d+)$')
  return not (merged and tonumber(merged) >= tonumber(read)) and redis.call('HSET', notes, 'merged', since .. ' ' .. ARGV[17])
end

-- Whom the client remembers, and this epoch does not know.
local where = {}
if ARGV[remembered] and has_news() then redis.call('HDEL', notes, 'extends') else remembered = #ARGV + 1 end
for _, key in ipairs(ARGV[remembered] and {awaited, here} or {}) do
  for _, other in ipairs(redis.call('ZRANGE', key, 0, -1)) do where[other] = key end
end
for i = remembered, #ARGV, 3 do
  local other, ends, note = ARGV[i], at + ARGV[i + 1], read_note(ARGV[i + 2])
  local stored = note and where[other] == awaited and closed ~= '0' and stored_note(other)
  local is_known = where[other] == here or (stored and stored.number >= note.number)
  if not is_known and (not note or store_note(other, note, ends)) then
    if closed ~= '0' then
      redis.call('ZADD', awaited, 'GT', string.format('%d', ends), other)
    elseif own and note and note.kind == own.kind then
      -- Too late to await it. Its leases still come back on the keys that nobody has taken since.
      redis.call('ZADD', here, string.format('%d', ends), other)
      absent[#absent + 1], absent[#absent + 2] = other, note.text
      complete(other, note)
    end
  end
end

if closed ~= '0' then
  await_unnamed(ARGV[18])
  -- An absent process stays listed, so that the next epoch finds its note again.
  for number, other in string.gmatch(ARGV[14], '(%d+) ([^\n]+)') do
    local ends, note = redis.call('ZSCORE', awaited, other), stored_note(other)
    if ends and note and note.number == tonumber(number) then
      redis.call('ZREM', awaited, other)
      redis.call('ZADD', here, ends, other)
    end
  end
  -- A process that nobody knows may use the old primary until it next asks the Sentinels.
  local grace = ARGV[7] + (ARGV[12] == 'sentinels' and promoted and {{vouched}} or 0)
  -- Tokens go on growing where the clock of the last server was ahead, by a minute at the most.
  local least = math.max(since + grace, math.min(tonumber(ARGV[8]), since + 60000000))
  closed = string.format('%d', math.max(tonumber(closed), least))
end

-- Late copies of a call neither take off nor shorten what was listed since.
local listed = redis.call('ZSCORE', here, name)
local was_open = closed == '0'
local alone = was_open and not replicas
local lasts = tonumber(alone and ARGV[5] or ARGV[6])
local ends = lasts > 0 and at + lasts or 0
if listed and listed ~= ARGV[4] then ends = math.max(ends, tonumber(listed)) end
if own and store_note(name, own, math.max(ends, tonumber(ARGV[4]) or 0)) and own.is_stored then complete(name, own) end
ends = string.format('%d', ends)
if ARGV[15] == 'restating' and closed ~= '0' and not listed then
  redis.call('ZADD', awaited, 'GT', ends, name)
else
  redis.call('ZREM', awaited, name)
  if ends == '0' then redis.call('ZREM', here, name) else redis.call('ZADD', here, ends, name) end
end
if KEYS[7] and redis.call('GET', KEYS[7]) then redis.call('ZADD', here, string.format('%d', at + ARGV[9]), 'older') end

redis.call('ZREMRANGEBYSCORE', here, '-inf', now)
redis.call('ZREMRANGEBYSCORE', awaited, '-inf', now)
-- A few of the awaited stand for all while nothing is to be decided: in the first second, and then, once it is known from when leases
-- may be extended, until the first of them can be due.
local early = at < since + {{grace}}
local extends = closed ~= '0' and not early and at < since + {{grace}} + {{doubt}}
  and tonumber(string.match(redis.call('HGET', notes, 'extends') or '', '^' .. since .. ' (%d+)$') or '')
local few = early or extends
local missing = list(awaited, few and -5 or 0)
if #missing == 0 and at >= tonumber(closed) then closed = '0' end
redis.call('SET', life, ARGV[1] .. ' ' .. since .. ' ' .. closed .. ({{cluster}} and ' ' .. now or ''){{in_use}})
if {{stored_mark}} then redis.call('SET', '{{prefix}}:mark', ARGV[1]{{in_use}}) end
keep_in_use(here, '{{keep}}')
keep_in_use(awaited, '{{keep}}')
tidy_notes()

-- An answer has about this many bytes of notes at most.
local room = 512 * 1024

-- One process at a time restates for the absent, and keeps its turn while it makes progress. The field `turn` of `notes`:
-- `<since> <until when> <when the work last went on> <process>`.
local turn = closed ~= '0' and not few and redis.call('HGET', notes, 'turn') or ''
local turn_ends, progressed, turn_of = string.match(turn, '^' .. since .. ' (%d+) (%d+) (.*)$')
progressed = ARGV[20] == '1' and at or tonumber(progressed or 0)
local may_restate = turn_of == name or at >= tonumber(turn_ends or 0)

-- Who has a note is awaited only until it can no longer rely on a lease that its note lacks.
extends = own and (extends or not (early and #missing == 10) and since + {{grace}})
for i = 1, own and closed ~= '0' and #missing or 0, 2 do
  local note = note_for(missing[i], missing[i + 1])
  -- No old primary serves anybody after a restart.
  local served = note and served_until(note, tonumber(since)) or (missing[i] == UNNAMED and not promoted and since + {{grace}})
  extends = extends and served and math.max(extends, served)
  if note then
    -- With pieces, `rest` is for those who don't have them all.
    local due = math.max(served + {{doubt}}, note.has_pieces and 0 or note.written + note.rest)
    if not early then complete(missing[i], note) end
    if may_restate and at >= due and room > 0 and (note.empty or note.kind == own.kind) then
      absent[#absent + 1], absent[#absent + 2], room = missing[i], note.text, room - #note.text
    end
    -- If none of these leases has been restated for a while, nobody is able to.
    if at < math.max(due, progressed) + {{doubt}} then missing[i + 1] = string.format('%d', math.min(due, missing[i + 1])) end
  end
end
if #absent > 0 and closed ~= '0' and (turn_of ~= name or progressed == at) then
  redis.call('HSET', notes, 'turn', string.format('%s %d %d %s', since, at + ARGV[19], progressed, name))
end
if extends and not few and #missing > 10 then redis.call('HSET', notes, 'extends', string.format('%s %d', since, extends)) end
for process in pairs(brought) do complete(process, stored_note(process)) end

-- If not all notes fit, each caller gets other ones.
local others, in_short = {}, ARGV[10] ~= '' and summary(name, ARGV[10], closed ~= '0')
for _, key in ipairs(ARGV[10] ~= '' and not in_short and {awaited, here} or {}) do
  local all = list(key, 0)
  for step = 1, #all / 2 do
    local i = (at + step) % (#all / 2) * 2 + 1
    if all[i] ~= name then
      local note = own and room > 0 and note_for(all[i], all[i + 1])
      room = room - (note and #note.text or 0)
      others[#others + 1] = {all[i], all[i + 1], note and note.text or ''}
    end
  end
end
return {2, now, since, closed, ends, missing, others, alone and 1 or 0, extends or 0, absent, replication, wanted,
  redis.call('HGET', notes, 'revoked') or '', was_open and 1 or 0, in_short or {}}
