-- Keeps what must outlive a lease on a plain key (see `value.lua`). That is in the key's companion
-- keys, whose names are `companion_prefix(key)` followed by:
--
--   :plain      the key's last fencing token. Tokens have 16 digits, and are compared as strings.
--   :gone:<id>  a tombstone (a TOMBSTONE_ constant), which keeps the id from being granted again
--
-- All scripts in this folder begin with this file.
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `../mod.rs`). Names from other files:
--   ../clock.lua   now
--   ../builder.rs  floor_key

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
