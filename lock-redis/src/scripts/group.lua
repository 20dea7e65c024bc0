-- Operations of several callers, each decided for itself: releases first, then requests for one key each, exclusively, in
-- a known epoch. Free keys are granted and released here by comparing text: fixed columns (see `record.lua`) make that cheap.
-- Any other case is left to `decide`, which is put in below: `release_fast.lua` and `acquire_fast.lua`, and behind them `release.lua` and `acquire.lua`.
-- KEYS: a lock key for each. ARGV: 1 `lh1 - `, the epoch id, and the channel of the calling process; for each release the id and
-- ` 0 `, or, if the id need not be remembered, the record as this script grants it on a key without one; for each request its ttl,
-- with a space and its ticket if it may wait (see `acquire.lua`), and then its claim.
-- Answers now if all were done, each token being now; else now, and pairs of each other one's number and its own answer:
-- false if that failed, and is to be tried alone. Now is 0 if all were releases that needed no clock.
local call, KEYS, ARGV = redis.pcall, KEYS, ARGV
local count = #KEYS
local releases, done = 2 * count + 1 - #ARGV, 0

-- A record that is still as it was granted is deleted: nobody waits, and the floor has its token. What is done leaves `KEYS`. It is
-- first marked in `ARGV`, so that a group of only such releases needs no copy of its keys.
local values = {{bulk}} and call('MGET', unpack(KEYS))
if values and values.err then values = nil end
for i = 1, releases do
  local mine = ARGV[i + 1]
  if #mine > 35 and mine == (values and values[i] or call('GET', KEYS[i])) then done, ARGV[i + 1] = done + 1, false end
end
if done == count then
  redis.call('DEL', unpack(KEYS))
  return 0
elseif done > 0 then
  local names, n = {unpack(KEYS)}, 0
  for i = 1, releases do
    if not ARGV[i + 1] then
      n = n + 1
      names[n], KEYS[i] = KEYS[i], false
    end
  end
  redis.call('DEL', unpack(names, 1, n))
end

{{clock}}
local head, reply, floor, terms, ttl, granted, decide = string.sub(ARGV[1], 1, {{last epoch}}), now

-- The server has lost its data, behind a proxy that kept the connection.
if {{stored_epoch_id}} and redis.call('GET', '{{prefix}}:mark') ~= string.sub(head, {{first epoch}}) then
  reply = {now}
  for i = 1, count do
    if KEYS[i] then reply[#reply + 1], reply[#reply + 2] = i, false end
  end
  return reply
end

-- Keys without a record get theirs in one command, and without a time to live: the sweep finds what a crash leaves. Only the first
-- operation on a key takes part.
if values and count > releases + 1 then
  local all, n, first = {unpack(ARGV)}, 0, {}
  for i = 1, count do
    local key, word = KEYS[i], 2 * i - releases
    if key and not (values[i] or first[key]) then
      first[key] = i
      if i > releases then
        if ARGV[word] ~= terms then
          terms = ARGV[word]
          granted = head .. ' ' .. now .. string.format(' %016d ', now + string.match(terms, '%d+')) .. now
            .. ' ------------------------------------------------'
        end
        n = n + 2
        all[n - 1], all[n] = key, granted .. ARGV[word + 1]
      end
    end
  end
  if n > 0 then
    terms = nil
    {{raise_floor}}
    -- `MGET` shows a value of another type as none. Then this sets nothing.
    if floor == 'below' and call('MSETNX', unpack(all, 1, n)) == 1 then
      if done + n / 2 == count then return now end
      for j = 1, n, 2 do KEYS[first[all[j]]] = false end
    end
  end
end

local sub, find = string.sub, string.find
for i = 1, count do
  local key, done, args = KEYS[i], nil, nil
  if key then
    local v, id, mine = call('GET', key), i <= releases and ARGV[i + 1], nil
    -- Text has no `err`.
    if v and v.err then v = nil end
    if id then
      if #id > 35 then id, mine = sub(id, {{first id}}, {{first hold + 1}}), id end
      -- Nobody waits.
      done = v and string.byte(v, {{first flag}}) == 45 and find(v, id, {{first id}}, true) == {{first id}}
        and sub(v, {{expiry}}) > now and sub(v, {{token}}) < now
    end
    if not floor and (done or v == false and not id) then
      {{raise_floor}}
    end
    if id then
      -- By id, expiry and time of grant become zero (see `save`), and the record stays for a moment as the tombstone of its id.
      done = done and floor ~= 'refused' and (mine and floor ~= 'none' and call('DEL', key) == 1
        or call('SETRANGE', key, '{{first expiry - 1}}', '0000000000000000 0000000000000000') == #v and call('PEXPIRE', key, '{{linger}}'))
      args = done or {id, sub(head, {{first epoch}}) .. ' ', sub(ARGV[1], {{last epoch + 1}})}
    else
      local claim = ARGV[2 * i - releases + 1]
      if ARGV[2 * i - releases] ~= terms then
        terms, granted = ARGV[2 * i - releases], nil
        ttl = string.match(terms, '%d+')
      end
      -- Free, and known to this epoch.
      if v == false and floor == 'below' or v and find(v, '0000000000000000', {{first expiry}}, true) == {{first expiry}}
        and find(v, head, 1, true) == 1 and string.byte(v, {{first id}}) ~= 45 and sub(v, {{token}}) < now
        and not find(v, sub(claim, 1, 16), {{first released}}, true) then
        granted = granted or string.format(' %016d ', now + ttl)
        -- The id that was released moves up to those that are gone.
        local gone = v and sub(v, {{first released + 16}}, {{first id + 15}}) or '------------------------------------------------'
        done = call('SET', key, head .. ' ' .. now .. granted .. now .. ' ' .. gone .. claim{{in_use}}).ok
      end
      args = done or {claim, ttl, head, sub(terms, #ttl + 2)}
    end
    if not done then
      -- Made only where it is needed: what a function shares with its surroundings is costly.
      decide = decide or {{decide}}
      local ok, answer = pcall(decide, {key}, args, v, id)
      -- Released, by handing the key on.
      if not (ok and answer == now) then
        if reply == now then reply = {now} end
        reply[#reply + 1], reply[#reply + 2] = i, ok and answer
      end
    end
  end
end
return reply
