-- A live shared lease keeps only so many permits. An exclusive one moves from the record to the
-- shared ones: the same token, end and hold, one permit, no limit.
local function narrow(r, id, lease, permits)
  if lease.permits then
    r.used, r.dirty = r.used - lease.permits + permits, true
    lease.permits = permits
    put_details(r, id, lease)
    return
  end
  -- The id leaves the record without having been released, so it does not move up to those that are gone.
  local holder = r.holder
  r.id, r.expiry, r.hold, r.holder = NONE, 0, '0', ''
  add_shared(r, id, { permits = 1, limit = 0, token = lease.token, granted = lease.granted, hold = lease.hold,
    holder = holder }, lease.expiry)
end

