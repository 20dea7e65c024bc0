-- Lists the leases and waiters of a key. It writes nothing, so it only skips the expired ones.
--
-- Keys:
--   1  the record
-- Reply: {now, leases, waiters}, where 0 permits mean exclusive:
--   a lease   {permits, limit, token, expiry, granted, hold, holder}
--   a waiter  {permits, limit, since, holder}

local record = load_record(KEYS[1])
local leases, waiters = {}, {}

if has_exclusive_lease(record) then
  leases[1] = describe(find_lease(record, record.id), record.holder)
elseif record.held_permits > 0 then
  for _, id in ipairs(
    checked_read(record.key .. ':x', 'ZRANGEBYSCORE', record.key .. ':x', '(' .. now, '+inf')
  ) do
    local lease = find_lease(record, id)
    if lease then leases[#leases + 1] = describe(lease, lease.holder) end
  end
end

if record.waiter_count > 0 then
  for position = record.head, record.tail do
    local waiter = waiter_at(record, position)
    if waiter and has_live_ticket(record, waiter) then
      waiters[#waiters + 1] = { waiter.permits or 0, waiter.limit, waiter.since, waiter.holder }
    end
  end
end

return { now, leases, waiters }
