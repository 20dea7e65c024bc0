-- KEYS: one lock key. ARGV: 1 id, 2 epoch id, 3 trust, 4 permits or nothing, 5 the channel of the calling process.
-- The exclusive lease of the id becomes a shared one. With 4 a shared one keeps so many of its permits instead. Then those at the
-- head of the queue that fit now are granted.
-- Answers {now, 1} if it is so, or was already; {now, 0} lost; {now, 4} shared in another way, with fewer permits, or not at all.
local id, epoch_id, trust, permits = ARGV[1], ARGV[2], ARGV[3], tonumber(ARGV[4] or '')
local r = load(KEYS[1])
expire(r)
local lease = find(r, id)
local answer = 1
if not lease or lease.hold == 'r' then
  answer = 0
elseif permits then
  if not lease.permits or lease.permits < permits then answer = 4 else narrow(r, id, lease, permits) end
elseif not lease.permits then
  narrow(r, id, lease)
elseif lease.permits ~= 1 or lease.limit ~= 0 then
  answer = 4
end
if answer == 1 then hand_on(r, epoch_id, trust, ARGV[5]) end
if r.dirty then save(r) end
return {now, answer}
