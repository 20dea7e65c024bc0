-- Operations of several callers, each decided for itself: releases first, then requests for one key each, exclusively, in
-- a known epoch. Free keys are granted and released here by comparing text: fixed columns (see `record.lua`) make that cheap.
-- Any other case is left to `decide`, which is put in below: `release_fast.lua` and `acquire_fast.lua`, and behind them `release.lua` and `acquire.lua`.
-- KEYS: a lock key for each. ARGV: 1 `lh1 - ` and the epoch mark; for each release the id and ` 0 `; for each request its ttl,
-- with a space and its ticket if it may wait (see `acquire.lua`), and then its claim.
-- Answers now if all were done, each token being now; else now, and by turns the number of each other one and its own answer:
-- false if that failed, and is to be tried alone.
local call, sub, byte, find = redis.pcall, string.sub, string.byte, string.find
local head, released, reply, floor, greatest = ARGV[1], '0000000000000000', now, nil, nil
local releases = 2 * #KEYS + 1 - #ARGV
local word, terms, ttl, gap, granted, decide = releases + 2, nil, nil, nil, nil, nil

-- The server has lost its data, behind a proxy that kept the connection.
if {{stored_mark}} and redis.call('GET', '{{prefix}}:mark') ~= sub(head, 7) then
  reply = {now}
  for i = 1, #KEYS do reply[2 * i], reply[2 * i + 1] = i, false end
  return reply
end

for i = 1, #KEYS do
  local key, done, args = KEYS[i], nil, nil
  local v = call('GET', key)
  -- Text has no `err`.
  if v and v.err then v = nil end
  if i <= releases then
    local id = ARGV[i + 1]
    -- Nobody waits: expiry and time of grant become zero (see `save`), and the record stays for a moment as the tombstone of its id.
    local token = v and find(v, id, 131, true) == 131 and sub(v, 49, 64) > now and byte(v, 5) == 45 and sub(v, 32, 47)
    if token and token <= now then
      done = call('SETRANGE', key, '48', '0000000000000000 0000000000000000') == #v and call('PEXPIRE', key, '{{linger}}')
      if not greatest or token > greatest then greatest = token end
    end
    args = done or {id, sub(head, 7) .. ' '}
  else
    local claim = ARGV[word + 1]
    if ARGV[word] ~= terms then
      terms, granted = ARGV[word], nil
      gap = find(terms, ' ', 1, true)
      ttl = gap and sub(terms, 1, gap - 1) or terms
    end
    word = word + 2
    if v == false then floor = floor or redis.call('GET', FLOOR) or 'none' end
    -- Free, and known to this epoch.
    if v == false and floor < now or v and find(v, released, 49, true) == 49 and find(v, head, 1, true) == 1 and byte(v, 131) ~= 45
      and sub(v, 32, 47) < now and not find(v, sub(claim, 1, 16), 83, true) then
      granted = granted or head .. ' ' .. now .. string.format(' %016d ', now + ttl) .. now .. ' '
      -- The id that was released moves up to those that are gone.
      local gone = v and sub(v, 99, 146) or '------------------------------------------------'
      done = call('SET', key, granted .. gone .. claim{{in_use}}).ok
    end
    args = done or {claim, ttl, head, gap and sub(terms, gap + 1) or ''}
  end
  if not done then
    -- Made only where it is needed: what a function shares with its surroundings is costly.
    decide = decide or {{decide}}
    local ok, answer = pcall(decide, {key}, args, v, i <= releases)
    floor = nil
    -- Released, by handing the key on.
    if not (ok and answer == now) then
      if reply == now then reply = {now} end
      reply[#reply + 1], reply[#reply + 2] = i, ok and answer
    end
  end
  -- The floor is raised once for all releases.
  if i == releases and greatest then
    floor = redis.call('SET', FLOOR, greatest, 'GET'{{if_there}}{{in_use}})
    if floor and floor > greatest then redis.call('SET', FLOOR, floor{{in_use}}) else floor = floor and greatest end
  end
end
return reply
