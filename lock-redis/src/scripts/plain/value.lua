-- The storage of `PlainRedis`, which locks the same Redis keys as other libraries do with `SET NX`.
--
-- A lease blocks its key for that key's Redis TTL. Its value is the following, where the state is
-- STATE_HELD or STATE_ON_HOLD, and `../hold.lua` describes the hold. Any other value is another
-- library's lock.
--
--   <id> <token> <granted> <hold> <state> <holder>
--
-- Whatever must outlive the lease is kept in companion keys:
--
--   :plain      the key's last token
--   :gone:<id>  a TOMBSTONE_ constant, which keeps the id from being granted again
--
-- The scripts read with `MGET`, which unlike `GET` does not fail on a lock of another type.

local LEASE_PATTERN = '^(%x+) (%d+) (%d+) (%d+) ([{{STATE_ON_HOLD}}{{STATE_HELD}}]) (.*)$'

-- `now` as a number.
local now_us = tonumber(now)

-- The epoch id of a client without quarantine.
local NO_EPOCH = string.rep('-', {{EPOCH_ID_LEN}})

-- Companion keys must be in the key's Cluster slot, so they keep its hash tag or use it as one.
local function companion_prefix(key)
  if string.find(key, '^[^{]*{[^}]+}') then return '{{prefix}}::' .. key end
  return '{{prefix}}:{' .. key .. '}'
end

-- Rounds up, so that a lease never expires early.
local function to_ms(micros)
  return math.ceil(micros / 1000)
end

-- The token floor (see `record.lua`), as a string that is empty if there is none.
local cached_floor = nil
local function read_floor()
  cached_floor = cached_floor or redis.call('GET', FLOOR_KEY) or ''
  return cached_floor
end

-- Stores the last token of a key whose lease lasts for another `ttl_ms`.
local function store_token(key, token, ttl_ms)
  if read_floor() < token then
    cached_floor = token
    redis.call('SET', FLOOR_KEY, token{{xx_option}}{{ttl_option}})
  end

  -- The format does not require a reader to use the floor, so a token that is ahead of the clock
  -- stays until the clock passes it.
  redis.call('SET', companion_prefix(key) .. ':plain', token,
    'PX', math.max(ttl_ms, math.min(to_ms(token - now_us), {{long_ttl_ms}})) + {{idle_ttl_ms}})
end

-- Returns the lease with this id in the key's value, as `../hold.lua` takes it, or nil. Its expiry
-- is read only where it is the end of the minimum hold.
local function find_lease(key, value, id)
  local stored_id, token, granted, hold, state, holder = string.match(value or '', LEASE_PATTERN)
  if stored_id ~= id then return nil end

  return {
    id = id,
    token = token,
    granted = tonumber(granted),
    hold = state == '{{STATE_ON_HOLD}}' and '{{HOLD_RELEASED}}' or hold,
    expiry = hold_outlasts_lease(hold) and now_us + redis.call('PTTL', key) * 1000 or math.huge,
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
  return redis.call('SET', key, format_value(lease, hold, '{{STATE_HELD}}'), 'NX', 'PX', ttl_ms)
    and ttl_ms
end

-- Makes a lease that was not released last for at least `ttl`. Returns the key's Redis TTL in ms.
local function renew_lease(key, lease, ttl)
  local ttl_ms = math.max(to_ms(ttl), redis.call('PTTL', key))
  if hold_outlasts_lease(lease.hold) then
    local _, hold = lasting_until(lease, now_us + ttl)
    redis.call('SET', key, format_value(lease, hold, '{{STATE_HELD}}'), 'PX', ttl_ms)
  else
    redis.call('PEXPIRE', key, ttl_ms)
  end
  return ttl_ms
end

-- Returns the holder in the format of `Holder::decode`.
local function describe_holder(key, value)
  local holder = value and select(6, string.match(value, LEASE_PATTERN))
  if holder then return holder end

  -- Anyone who knows another library's whole value can release its lock, so reveal at most half.
  local label = value
    and string.sub(value, 1, math.min(math.floor(#value / 2), {{MAX_FOREIGN_LABEL_LEN}}))
    or redis.call('TYPE', key).ok
  return string.gsub(label, '[^\32-\126]', '?') .. '\t\t\tforeign'
end

-- Returns the lease in the format of `../inspect.lua`, or nil if the key is free. Another library's
-- lock has no token, and may have no expiry.
local function describe_lease(key, value)
  if not value and redis.call('TYPE', key).ok == 'none' then return nil end

  local ttl_ms = redis.call('PTTL', key)
  local expiry = ttl_ms >= 0 and string.format('%d', now_us + ttl_ms * 1000) or ''

  local id = string.match(value or '', LEASE_PATTERN)
  if not id then return { 0, 0, '', expiry, '', '', describe_holder(key, value) } end

  local lease = find_lease(key, value, id)
  local has_holder = is_held(lease)
  if has_holder and hold_outlasts_lease(lease.hold) then
    expiry = string.format('%d', own_expiry(lease))
  end
  return {
    0, 0, lease.token, expiry, string.format('%d', lease.granted),
    has_holder and lease.hold or '{{HOLD_RELEASED}}',
    lease.holder,
  }
end
