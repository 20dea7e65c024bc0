-- Minimum holds: how long after its grant a lease blocks its key, even if it ends sooner.
--
-- No script runs when a lease expires, so the stored `expiry` is always when the key becomes free.
-- The lease's `hold`, a string, says what that time means. Its numbers count from `granted`:
--
--   `hold`   case                       `expiry` is          the number is
--   '5000'   the lease lasts longer     the lease's own      the minimum hold, or 0 for none
--   '05000'  the hold lasts longer      the end of the hold  the lease's own duration
--   'r'      released (HOLD_RELEASED)   the end of the hold
--
-- So a leading zero tells the first two apart. Lua ignores it when it converts the string to a
-- number. `own_expiry` and `hold_end` decode the two times, and `lasting_until` encodes them.
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua  now

local function hold_outlasts_lease(hold)
  return string.find(hold, '^0%d')
end

-- When the lease itself expires, unless it is renewed.
local function own_expiry(lease)
  if hold_outlasts_lease(lease.hold) then return lease.granted + lease.hold end
  return lease.expiry
end

-- When the minimum hold ends. The lease must not have been released.
local function hold_end(lease)
  if hold_outlasts_lease(lease.hold) then return lease.expiry end
  return lease.granted + lease.hold
end

-- Whether there is a lease that has a holder, rather than only its minimum hold.
local function is_held(lease)
  return lease and lease.hold ~= '{{HOLD_RELEASED}}' and own_expiry(lease) > tonumber(now)
end

-- Returns the `expiry` and `hold` to store, so that a lease lasts at least until `time`. The lease
-- must not have been released.
local function lasting_until(lease, time)
  local expiry, hold_ends = math.max(own_expiry(lease), time), hold_end(lease)
  if hold_ends > expiry then
    return hold_ends, string.format('0%d', expiry - lease.granted)
  end
  return expiry, string.format('%d', hold_ends - lease.granted)
end
