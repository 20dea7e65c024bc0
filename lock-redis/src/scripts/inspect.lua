-- Lists the leases and waiters of a key. It writes nothing, so it only skips the expired ones.
--
-- Key: the record of the lock key (see `record.lua`)
-- Reply: {now, leases, waiters}, where 0 permits mean exclusive:
--   a lease   {permits, limit, token, expiry, granted, hold, holder}
--   a waiter  {permits, limit, since, holder}
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua     now
--   record.lua    checked_read, load_record, has_exclusive_lease
--   lease.lua     find_lease
--   queue.lua     waiter_at, has_live_ticket
--   describe.lua  describe

local record = load_record(KEYS[1])
local leases, waiters = {}, {}

if has_exclusive_lease(record) then
  leases[1] = describe(find_lease(record, record.id), record.holder)
elseif record.held_permits > 0 then
  -- This sorted set has the ids of the shared leases, scored by expiry.
  local expiries_key = record.key .. ':x'
  local live_ids = checked_read(expiries_key, 'ZRANGEBYSCORE', expiries_key, '(' .. now, '+inf')
  for _, id in ipairs(live_ids) do
    local lease = find_lease(record, id)
    if lease then leases[#leases + 1] = describe(lease, lease.holder) end
  end
end

if record.waiter_count > 0 then
  -- The queue has holes where waiters have left, and a waiter expires unless its process polls.
  for position = record.head, record.tail do
    local waiter = waiter_at(record, position)
    if waiter and has_live_ticket(record, waiter) then
      waiters[#waiters + 1] = { waiter.permits or 0, waiter.limit, waiter.since, waiter.holder }
    end
  end
end

return { now, leases, waiters }
