-- Reads and writes the leases of `PlainRedis`. It locks plain keys: the same Redis keys that other
-- libraries lock with `SET NX`. All other scripts in this folder include this file.
--
-- A lease lasts for the Redis TTL of its key. Its value has this format, and any other value is
-- another library's lock:
--
--   <id> <token> <granted> <hold> <state> <holder>
--
-- `hold` is the minimum hold, for which the key stays blocked even after a release (`../hold.lua`).
-- The state is STATE_HELD, or STATE_ON_HOLD after such a release. Tokens have 16 digits, and are
-- compared as strings.
--
-- Whatever must outlive the lease is kept in companion keys, whose names end in:
--
--   :plain      the key's last token
--   :gone:<id>  a tombstone (a TOMBSTONE_ constant), which keeps the id from being granted again
--
-- The scripts read with `MGET`, which unlike `GET` does not fail on a lock of another type.
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `../mod.rs`). Names from other files:
--   ../clock.lua   now
--   ../hold.lua    hold_outlasts_lease, own_expiry, is_held, lasting_until
--   ../builder.rs  floor_key

local LEASE_PATTERN = '^(%x+) (%d+) (%d+) (%d+) ([{{STATE_ON_HOLD}}{{STATE_HELD}}]) (.*)$'

local now_us = tonumber(now)

-- The epoch id of a client without quarantine. It is defined here for `../epoch.lua`.
local NO_EPOCH = string.rep('-', {{EPOCH_ID_LEN}})

-- Companion keys must be in the key's Cluster slot, so they keep its hash tag or use it as one.
local function companion_prefix(key)
  local has_hash_tag = string.find(key, '^[^{]*{[^}]+}')
  if has_hash_tag then return '{{prefix}}::' .. key end
  return '{{prefix}}:{' .. key .. '}'
end

-- Rounds up, so that a lease never expires early.
local function to_ms(micros)
  return math.ceil(micros / 1000)
end

-- The token floor is a Redis key that is at least every token so far. It keeps tokens increasing if
-- the clock steps back. It is returned as a string, which is empty if the server has none.
local cached_floor = nil
local function read_floor()
  cached_floor = cached_floor or redis.call('GET', floor_key) or ''
  return cached_floor
end

-- Stores the last token of a key whose lease lasts for another `ttl_ms`, and raises the floor.
local function store_token(key, token, ttl_ms)
  if read_floor() < token then
    cached_floor = token
    -- The placeholders append `XX` and `PX <ms>`, where the settings call for them.
    redis.call('SET', floor_key, token{{xx_option}}{{ttl_option}})
  end

  -- A token that is ahead of the clock stays until the clock catches up, for clients that ignore
  -- the floor.
  local ahead_ms = math.min(to_ms(token - now_us), {{long_ttl_ms}})
  local token_ttl_ms = math.max(ttl_ms, ahead_ms) + {{idle_ttl_ms}}
  redis.call('SET', companion_prefix(key) .. ':plain', token, 'PX', token_ttl_ms)
end

-- Returns the lease in the key's value if it has this id, and otherwise nil.
local function find_lease(key, value, id)
  local stored_id, token, granted, hold, state, holder = string.match(value or '', LEASE_PATTERN)
  if stored_id ~= id then return nil end

  -- The key exists, so its lease has not expired. Callers need no more than that, so infinity saves
  -- a command. Only if the minimum hold outlasts the lease do they need the time when it ends.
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
    -- The Redis TTL is then that of the hold. The lease's own expiry is in its `hold` field.
    local _, hold = lasting_until(lease, now_us + ttl)
    redis.call('SET', key, format_value(lease, hold, '{{STATE_HELD}}'), 'PX', ttl_ms)
  else
    redis.call('PEXPIRE', key, ttl_ms)
  end
  return ttl_ms
end

-- Returns the holder in the format of `Holder::decode`: fields that are separated by tabs. Another
-- library's lock gets only a label, and the word `foreign` as its fourth field.
local function describe_holder(key, value)
  local _, _, _, _, _, holder = string.match(value or '', LEASE_PATTERN)
  if holder then return holder end

  -- Anyone who knows another library's whole value can release its lock, so reveal at most half.
  local label
  if value then
    label = string.sub(value, 1, math.min(math.floor(#value / 2), {{MAX_FOREIGN_LABEL_LEN}}))
  else
    label = redis.call('TYPE', key).ok
  end
  local printable_label = string.gsub(label, '[^\32-\126]', '?')
  return printable_label .. '\t\t\tforeign'
end

-- Returns {permits, limit, token, expiry, granted, hold, holder} as `../inspect.lua` does, or nil
-- if the key is free. The first two are 0, for exclusive. Another library's lock has empty fields.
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
