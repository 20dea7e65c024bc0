-- Extends a batch of leases on plain keys. It never shortens one.
--
-- Keys:
--   i       the lock key of lease i
-- Arguments:
--   2i - 1  its id
--   2i      its new TTL
-- Reply: {now, outcomes...}, with one of these for each lease:
--   EXTEND_DONE
--   EXTEND_LOST
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `../mod.rs`). Names from other files:
--   ../clock.lua    now
--   ../hold.lua     hold_outlasts_lease, is_held
--   companions.lua  store_token
--   value.lua       find_lease, renew_lease

local reply = { now }
local values = redis.call('MGET', unpack(KEYS))

for i, key in ipairs(KEYS) do
  local lease = find_lease(key, values[i], ARGV[2 * i - 1])
  -- Such a lease has its expiry in the value, which this batch may have changed already.
  if lease and hold_outlasts_lease(lease.hold) then
    lease = find_lease(key, redis.call('GET', key), lease.id)
  end

  reply[i + 1] = {{EXTEND_LOST}}
  if is_held(lease) then
    -- The last token must outlive the lease, however often that is renewed.
    store_token(key, lease.token, renew_lease(key, lease, ARGV[2 * i]))
    reply[i + 1] = {{EXTEND_DONE}}
  end
end
return reply
