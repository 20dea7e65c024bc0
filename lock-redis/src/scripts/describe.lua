-- Returns a lease as `inspect.lua` and `summary.lua` show it. Without a holder, it counts as
-- released, and ends with its minimum hold.
local function describe(lease, holder)
  local has_holder = is_held(lease)
  return {
    lease.permits or 0,
    lease.limit,
    string.format('%d', lease.token),
    string.format('%d', has_holder and own_expiry(lease) or lease.expiry),
    string.format('%d', lease.granted),
    has_holder and lease.hold or '{{HOLD_RELEASED}}',
    holder,
  }
end
