-- Operations of several callers, each decided for itself: releases first, then requests for one key each, exclusively, in
-- a known epoch. Free keys are granted and released here by comparing text: fixed columns (see `record.lua`) make that cheap.
-- Any other case is left to `decide`, which is put in below: `release_fast.lua` and `acquire_fast.lua`, and behind them `release.lua` and `acquire.lua`.
-- KEYS: a lock key for each. ARGV: 1 `lh1 - ` and the epoch mark; for each release the id and ` 0 `; for each request its ttl,
-- with a space and its ticket if it may wait (see `acquire.lua`), and then its claim.
-- Answers now if all were done, each token being now; else now, and by turns the number of each other one and its own answer:
-- false if that failed, and is to be tried alone.
local call, sub, byte, find = redis.pcall, string.sub, string.byte, string.find
local head, released, stretch, reply = ARGV[1], '0000000000000000', sub(now, 1, 7), now
local releases = 2 * #KEYS + 1 - #ARGV
local word, terms, ttl, ticket, times, decide = releases + 2, nil, nil, nil, nil, nil

for i = 1, #KEYS do
  local key, done, args = KEYS[i], nil, nil
  local v = call('GET', key)
  -- Text has no `err`.
  if v and v.err then v = nil end
  if i <= releases then
    local id = ARGV[i + 1]
    -- Nobody waits: the expiry becomes zero, and the id that stays in the record is the memory of its release.
    done = v and find(v, id, 131, true) == 131 and sub(v, 49, 64) > now and byte(v, 5) == 45
      and call('SETRANGE', key, '48', released) == #v
    args = done or {id, sub(head, 7) .. ' '}
  else
    local claim = ARGV[word + 1]
    if ARGV[word] ~= terms then
      terms, times = ARGV[word], nil
      local gap = find(terms, ' ', 1, true)
      ttl, ticket = gap and sub(terms, 1, gap - 1) or terms, gap and sub(terms, gap + 1) or ''
    end
    word = word + 2
    -- Free, and known to this epoch.
    if v == false or v and find(v, released, 49, true) == 49 and find(v, head, 1, true) == 1 and byte(v, 131) ~= 45
      and sub(v, 32, 47) < now and not find(v, sub(claim, 1, 16), 83, true) then
      times = times or now .. ' ' .. string.format('%016d', now + ttl) .. ' ' .. now .. ' '
      -- The id that was released moves up to those that are gone.
      local rest = times .. (v and sub(v, 99, 146) or '------------------------------------------------') .. claim
      -- In place, if it is as long and the last grant was within the same 1000 s: the first grant of each such stretch renews the
      -- record's own time to live, which is that much longer than it must be.
      if v and #v == 130 + #claim and find(v, stretch, 66, true) == 66 then
        done = call('SETRANGE', key, '31', rest) == #v
      else
        done = call('SET', key, head .. ' ' .. rest, 'PX', '{{keep}}').ok
      end
    end
    args = done or {claim, ttl, head, ticket}
  end
  if not done then
    -- Made only where it is needed: what a function shares with its surroundings is costly.
    decide = decide or {{decide}}
    local ok, answer = pcall(decide, {key}, args, v, i <= releases)
    -- Released, by handing the key on.
    if not (ok and answer == now) then
      if reply == now then reply = {now} end
      reply[#reply + 1], reply[#reply + 2] = i, ok and answer
    end
  end
end
return reply
