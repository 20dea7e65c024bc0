-- KEYS: the lock keys. ARGV: 1 the id and `' 0 '`, as it stands in the record without a minimum hold (`' good '` if it may be on
-- its way still, `' leave '` from a waiter that gives up: what it was just granted ends at once), 2 epoch id and trust,
-- 3 the channel of the calling process.
-- Answers now, or {1, now} released, {2, now} released before, {3, now} the id is not known, {0, now} revoked, run out or late.
local id, how = string.match(ARGV[1], '^(%x+) (%w+) $')
local epoch_id, trust = string.sub(ARGV[2], 1, 24), string.sub(ARGV[2], 26)
local released = 0

for _, key in ipairs(KEYS) do expire(load(key)) end
for _, key in ipairs(KEYS) do
  local r = load(key)
  local lease, freed = find(r, id), false
  local waiter = not lease and waiter_of(r, id)
  if waiter then
    dequeue(r, waiter)
    -- Only the first of its line asks by itself.
    if how ~= 'leave' then tell(waiter.channel, 'look ' .. id) end
    freed = true
  end
  if not lease or lease.hold == 'r' then
    if released ~= 1 and (lease or was_released(r, id)) then released = 2 end
    if released == 0 and r.id ~= id and not is_buried(r, 'revoked ' .. id) then released = 3 end
    -- The answer of an earlier copy may have been lost.
    if is_buried(r, 'late ' .. id) then released = 0 end
    bury(r, {id})
  else
    -- After a flush, another process may have reclaimed it without its holder knowing.
    released, freed = is_buried(r, 'late ' .. id) and 0 or 1, true
    if how ~= '0' then bury(r, {id}) end
    -- The clock may have stepped back since the grant.
    local ends = math.min(lease.granted, at) + tonumber(lease.hold)
    if ends > at and how ~= 'leave' then
      move_end(r, id, lease, ends, 'r')
      nudge(r)
    else
      drop(r, id, lease)
    end
  end
  if freed then hand_on(r, epoch_id, trust, ARGV[3]) end
  if r.dirty then save(r) end
end
return {released, now}
