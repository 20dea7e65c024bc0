-- KEYS: one lock key. ARGV: 1 epoch id, 2 trust, 3 the channel for revocations; with `:keys` behind it, the one for
-- revocations with their keys, which comes first. Removes every live lease,
-- minimum holds included; the next waiters are granted. Answers {for how many µs more they would have lasted, ids…}.
local r = load(KEYS[1])
expire(r)
local ends, tombstones = math.max(r.expiry, r.latest, at), {}
local reply = {ends - at}
if alone(r) then
  reply[2] = r.id
  -- One that was released under its hold is given up, and stays so.
  if r.hold == 'r' then forget(r, r.id) end
  r.id, r.expiry, r.hold = NONE, 0, '0'
  -- Older versions read no tombstone when they reclaim a lease, only this.
  r.last = r.last + 1
elseif r.used > 0 then
  for _, id in ipairs(redis.call('ZRANGE', r.key .. ':x', 0, -1)) do reply[#reply + 1] = id end
  redis.call('DEL', r.key .. ':s', r.key .. ':x')
  r.used, r.limit, r.finite, r.latest = 0, 0, 0, 0
end
if #reply > 1 then
  -- Unlike a grant, this is true wherever it is heard: replicas may repeat it.
  for i = 2, #reply do
    redis.pcall('PUBLISH', ARGV[3] .. ':keys', 'revoked ' .. reply[i] .. ' ' .. r.key)
    redis.pcall('PUBLISH', ARGV[3], 'revoked ' .. reply[i])
    tombstones[i - 1] = 'revoked ' .. reply[i]
  end
  -- A holder may miss the message. Nobody must reclaim its lease for as long as it can believe in
  -- it, or its manifest names it.
  bury(r, tombstones, ends + {{ahead}} + {{tombstone}})
  hand_on(r, ARGV[1], ARGV[2])
end
if r.dirty then save(r) end
return reply
