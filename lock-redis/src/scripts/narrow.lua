-- Reduces a shared lease to `permits`, or turns an exclusive lease into a read lock: one permit
-- without a limit. The token, expiry and minimum hold stay the same.
local function narrow_lease(record, id, lease, permits)
  if lease.permits then
    record.held_permits, record.dirty = record.held_permits - lease.permits + permits, true
    lease.permits = permits
    write_shared(record, id, lease)
    return
  end

  -- The id is cleared too, since with an expiry of 0 it would count as released.
  local holder = record.holder
  record.id, record.expiry, record.hold, record.holder = NO_ID, 0, '0', ''

  add_shared(record, id, {
    permits = 1,
    limit = 0,
    token = lease.token,
    granted = lease.granted,
    hold = lease.hold,
    holder = holder,
  }, lease.expiry)
end
