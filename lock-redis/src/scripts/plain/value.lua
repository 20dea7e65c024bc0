-- Reads and writes the leases of `PlainRedis`. It locks plain keys: the same Redis keys that other
-- libraries lock with `SET NX`. All other scripts in this folder include this file.
--
-- A lease lasts for the Redis TTL of its key. Its value has this format, and any other value is
-- another library's lock:
--
--   <id> <token> <granted> <hold> <state> <holder>
--
-- `hold` is the minimum hold, for which the key stays blocked even after a release. The state is
-- STATE_HELD, or STATE_ON_HOLD after such a release. A parsed lease is a table for `../hold.lua`:
--
--   case                    `hold`                    `expiry`
--   the lease lasts longer  the minimum hold          infinity, which saves reading the Redis TTL
--   the hold lasts longer   0<the lease's duration>   the end of the hold
--   it was released         HOLD_RELEASED             either of these
--
-- The scripts read with `MGET`, which unlike `GET` does not fail on a lock of another type.
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `../mod.rs`). Names from other files:
--   ../hold.lua     hold_outlasts_lease, lasting_until
--   companions.lua  now_us, to_ms

local LEASE_PATTERN = '^(%x+) (%d+) (%d+) (%d+) ([{{STATE_ON_HOLD}}{{STATE_HELD}}]) (.*)$'

-- Returns the lease in the key's value if it has this id, and otherwise nil.
local function find_lease(key, value, id)
  local stored_id, token, granted, hold, state, holder = string.match(value or '', LEASE_PATTERN)
  if stored_id ~= id then return nil end

  -- The key exists, so unless only the hold keeps it, the lease has not expired.
  local expiry = math.huge
  if hold_outlasts_lease(hold) then expiry = now_us + redis.call('PTTL', key) * 1000 end

  return {
    id = id,
    token = token,
    granted = tonumber(granted),
    hold = state == '{{STATE_ON_HOLD}}' and '{{HOLD_RELEASED}}' or hold,
    expiry = expiry,
    holder = holder,
  }
end

local function format_value(lease, hold, state)
  local granted = string.format('%016d', lease.granted)
  return table.concat({ lease.id, lease.token, granted, hold, state, lease.holder }, ' ')
end

-- Stores a new lease that lasts for `ttl`, unless the key exists. `lease` has no expiry yet.
-- Returns the key's Redis TTL in ms, or false.
local function store_lease(key, lease, ttl)
  lease.expiry = now_us + ttl
  local expiry, hold = lasting_until(lease, lease.expiry)
  local ttl_ms = to_ms(expiry - now_us)
  local value = format_value(lease, hold, '{{STATE_HELD}}')
  local is_stored = redis.call('SET', key, value, 'NX', 'PX', ttl_ms)
  return is_stored and ttl_ms
end

-- Makes a lease that was not released last for at least `ttl`. Returns the key's Redis TTL in ms.
local function renew_lease(key, lease, ttl)
  local ttl_ms = math.max(to_ms(ttl), redis.call('PTTL', key))
  if hold_outlasts_lease(lease.hold) then
    -- The Redis TTL is then that of the hold, so the lease's new duration goes into the value.
    local _, hold = lasting_until(lease, now_us + ttl)
    redis.call('SET', key, format_value(lease, hold, '{{STATE_HELD}}'), 'PX', ttl_ms)
  else
    redis.call('PEXPIRE', key, ttl_ms)
  end
  return ttl_ms
end
