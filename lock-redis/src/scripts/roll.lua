-- The roll call: who may hold something is listed, and when a new life of the server's data begins, those who were listed are
-- awaited before anything new is granted. Both lists: the process, and until when it may hold something, in µs.
-- KEYS: 1 this life, `<mark> <since> <until when it is closed, 0 if it grants>` (in a Cluster also when that was written) or an operator's `open`; 2 who is here; 3 who is
-- awaited; 4 what older versions leave when they connect.
-- ARGV: 1 the mark; 2 since when the client knows this life, `new` if it comes, `back` if it comes from a later one, `kept <since>` if it
-- knows it as open from a list that had another name; 3 its name;
-- 4 until when it was listed last; 5 for how long it may hold something; 6 the same where an old primary may go on; 7 how long a new
-- life stays closed at the least; 8 the latest time that it has seen; 9 for how long an older version may hold something; 10 `all` to be told who is
-- listed; and by turns a process that it remembers, and for how long that may hold something.
-- Answers {0} if this is another life, {1} if it began anew since the client came, else {2, now, since, closed, listed until, awaited, others,
-- 1 if it grants and has no replica}.
local at, knows, name = tonumber(now), ARGV[2], ARGV[3]
local life, here, awaited = KEYS[1], KEYS[2], KEYS[3]
local replication = server_is(ARGV[1])
if not replication then return {0} end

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
end

local text = redis.call('GET', life) or ''
local mark, since, closed, written = string.match(text, '^(%x+) (%d+) (%d+) ?(%d*)$')
if text == 'open' then
  mark, since, closed = ARGV[1], string.match(knows, '^%d+$') or now, '0'
end
-- The same process names its history anew when a first replica comes, and loses nothing by that.
if mark and string.sub(mark, 1, 12) == string.sub(ARGV[1], 1, 12) and string.find(replication, 'second_repl_offset:-1', 1, true) then
  mark = ARGV[1]
end
local known = mark == ARGV[1]
-- Those who may hold something on the server that had this slot before: what they hold here was not lost.
if mark and not known and moved_here(mark, written) then
  clear(here)
  clear(awaited)
end
-- This life was open before its list got this name.
local kept = string.match(knows, '^kept (%d+)$')
if kept and not (known and closed == '0') then
  clear(awaited)
  known, since, closed = true, kept, '0'
end
if tonumber(knows) and not (known and since == knows) then return {1} end
if not known or (knows == 'back' and closed == '0') then
  local listed = list(here, 0)
  for i = 1, #listed, 2 do redis.call('ZADD', awaited, listed[i + 1], listed[i]) end
  clear(here)
  since, closed = now, now
end

if closed ~= '0' then
  for i = 11, #ARGV, 2 do
    local ends = at + ARGV[i + 1]
    if not redis.call('ZSCORE', here, ARGV[i]) and ends > tonumber(redis.call('ZSCORE', awaited, ARGV[i]) or 0) then
      redis.call('ZADD', awaited, string.format('%d', ends), ARGV[i])
    end
  end
  -- Tokens go on growing where the clock of the last server was ahead, by a minute at the most.
  local least = math.max(since + ARGV[7], math.min(tonumber(ARGV[8]), since + 60000000))
  closed = string.format('%d', math.max(tonumber(closed), least))
end

-- Late copies of a call neither take off nor shorten what was listed since.
local listed = redis.call('ZSCORE', here, name)
local alone = closed == '0' and string.find(replication, 'connected_slaves:0', 1, true)
local lasts = tonumber(alone and ARGV[5] or ARGV[6])
local ends = lasts > 0 and at + lasts or 0
if listed and listed ~= ARGV[4] then ends = math.max(ends, tonumber(listed)) end
ends = string.format('%d', ends)
redis.call('ZREM', awaited, name)
if ends == '0' then redis.call('ZREM', here, name) else redis.call('ZADD', here, ends, name) end
if KEYS[4] and redis.call('GET', KEYS[4]) then redis.call('ZADD', here, string.format('%d', at + ARGV[9]), 'older') end

redis.call('ZREMRANGEBYSCORE', here, '-inf', now)
redis.call('ZREMRANGEBYSCORE', awaited, '-inf', now)
local missing = list(awaited, -100)
if #missing == 0 and at >= tonumber(closed) then closed = '0' end
redis.call('SET', life, ARGV[1] .. ' ' .. since .. ' ' .. closed .. ({{cluster}} and ' ' .. now or ''){{in_use}})
if {{stored_mark}} then redis.call('SET', '{{prefix}}:mark', ARGV[1]{{in_use}}) end
keep_in_use(here, '{{keep}}')
keep_in_use(awaited, '{{keep}}')
local others = ARGV[10] == 'all' and list(here, 0) or {}
return {2, now, since, closed, ends, missing, others, alone and 1 or 0}
