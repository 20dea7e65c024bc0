-- Minimum holds, for records and plain keys alike.
--
-- A stored lease blocks its key until `expiry`. Its `hold` is one of the following:
--
--   <µs>   the minimum hold, which counts from `granted`. The lease itself lasts until `expiry`.
--   0<µs>  how long after `granted` the lease itself expires. Its minimum hold lasts longer, until
--          `expiry`, so that no script has to run when the lease expires.
--   r      the lease was released, and its minimum hold lasts until `expiry`

local function hold_outlasts_lease(hold)
  return string.find(hold, '^0%d')
end

-- When the lease itself expires, unless it is renewed.
local function own_expiry(lease)
  return hold_outlasts_lease(lease.hold) and lease.granted + lease.hold or lease.expiry
end

-- When the minimum hold of a lease ends that was not released.
local function hold_end(lease)
  return hold_outlasts_lease(lease.hold) and lease.expiry or lease.granted + lease.hold
end

-- Whether there is a lease that has a holder, rather than only its minimum hold.
local function is_held(lease)
  return lease and lease.hold ~= '{{HOLD_RELEASED}}' and own_expiry(lease) > tonumber(now)
end

-- Returns the `expiry` and `hold` with which a lease lasts at least until `time`. It must not have
-- been released.
local function lasting_until(lease, time)
  local expiry, held_until = math.max(own_expiry(lease), time), hold_end(lease)
  if held_until > expiry then
    return held_until, string.format('0%d', expiry - lease.granted)
  end
  return expiry, string.format('%d', held_until - lease.granted)
end
