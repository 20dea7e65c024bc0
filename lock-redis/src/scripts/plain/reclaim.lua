-- Reclaims leases on plain keys: stores them and their releases again after a restart, failover or
-- flush. A missing lease is restored unless another library holds the key, or a newer lease had it.
--
-- Keys:
--   i       the lock key of lease i, which other libraries lock too (`value.lua` has its format)
-- Arguments (as in `../reclaim.lua`; the others are ignored, or read by `../late.lua`):
--   3i - 2  `<id> <minimum hold> - <holder>`
--   3i - 1  `<token> <remaining time> <age> <state> <usage>`, where the state is one of
--             STATE_HELD       it has a holder
--             STATE_ON_HOLD    it was released, but its minimum hold still blocks the key
--             STATE_RELEASING  its release has no response yet
--             STATE_RELEASED   its release has a response
--           and the usage is USED_EARLIER if the holder's work ended before this epoch
-- Reply: {now, outcomes...}, with one of these for each lease:
--   RECLAIM_DONE
--   RECLAIM_LATE  it is restored, but its key may have had another holder in the meantime
--   RECLAIM_LOST  it has ended, or another lease has the key
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `../mod.rs`). Names from other files:
--   ../clock.lua  now
--   value.lua     LEASE_PATTERN, now_us, companion_prefix, to_ms, read_floor, store_token,
--                 find_lease, format_value, store_lease, renew_lease
--   ../late.lua   epoch_start, is_open, was_absent, is_late

-- A claim is what the client knows of lease i. `reclaim` adds three fields for the `restore_`
-- functions, once it has read what the server has:
--
--   replaces_older  the key had an older lease, which `reclaim` has deleted
--   is_key_free     the key has no value now, and has had no greater token
--   is_late         the key may have had another holder while this one relied on its lease
local function parse_claim(i)
  local id, hold, holder = string.match(ARGV[3 * i - 2], '^(%x+) (%d+) %- (.*)$')
  local token, remaining, age, state, usage =
    string.match(ARGV[3 * i - 1], '^(%d+) (%d+) (%d+) ({{any_state}}) ({{any_usage}})$')
  return {
    key = KEYS[i],
    tombstone_key = companion_prefix(KEYS[i]) .. ':gone:' .. id,
    id = id, hold = hold, holder = holder, state = state, usage = usage,
    token = string.format('%016d', token),
    granted = now_us - age,
    -- `PX` would reject 0.
    remaining_ms = math.max(to_ms(remaining), 1),
  }
end

-- What the server has: the key's value, its last token, and the tombstone of the claim's id. `id`,
-- `token` and `state` are those of the lease in the value, if there is one.
local function read_stored(claim)
  local token_key = companion_prefix(claim.key) .. ':plain'
  local value, last_token, tombstone =
    unpack(redis.call('MGET', claim.key, token_key, claim.tombstone_key))
  local id, token, _, _, state = string.match(value or '', LEASE_PATTERN)
  return {
    value = value, last_token = last_token, tombstone = tombstone,
    id = id, token = token, state = state,
  }
end

local function store_tombstone(claim, tombstone)
  redis.call('SET', claim.tombstone_key, tombstone, 'PX', to_ms({{tombstone_ttl}}))
end

-- Whether the stored lease must have ended before the claimed one was granted: it has a lower
-- token, and that token, which is a time, is from before this epoch.
local function has_older_lease(claim, stored)
  if not stored.id or stored.id == claim.id or stored.token >= claim.token then return false end
  -- An epoch that is still closed has granted nothing. If `INFO` hides the server's identity, so
  -- that the epoch id is a stored one, the greater token always wins.
  return {{stored_epoch_id}} or not is_open or tonumber(stored.token) < epoch_start
end

local function is_claim_late(claim, stored)
  if claim.usage == '{{USED_EARLIER}}' then return false end
  if stored.tombstone == '{{TOMBSTONE_LATE}}' then return true end
  if stored.id == claim.id then return false end

  local greatest_token = math.max(tonumber(stored.last_token or 0), tonumber(read_floor()) or 0)
  return is_late(greatest_token, tonumber(claim.token), claim.usage)
end

-- Repeats a release. Returns whether the server had lost it.
local function restore_release(claim, stored)
  local is_still_held = stored.id == claim.id and stored.state == '{{STATE_HELD}}'
  if is_still_held then redis.call('DEL', claim.key) end

  -- A release that is still being retried learns its outcome from the tombstone.
  local needs_outcome = claim.state == '{{STATE_RELEASING}}' and not stored.tombstone
  if is_still_held or claim.replaces_older or (claim.is_key_free and needs_outcome) then
    store_tombstone(claim, claim.is_late and '{{TOMBSTONE_LATE}}' or '{{TOMBSTONE_RELEASED}}')
    return true
  end

  -- Stop a process that takes the caller for absent from restoring the lease on its behalf.
  if claim.state == '{{STATE_RELEASED}}' and was_absent and not stored.tombstone then
    store_tombstone(claim, '{{TOMBSTONE_ENDED}}')
  end
  return false
end

-- Stores a lease that has a holder. Returns the key's Redis TTL in ms, or false.
local function restore_held(claim, stored)
  local ttl = claim.remaining_ms * 1000

  -- The server has the lease, but may have lost an extension.
  if stored.id == claim.id and stored.state == '{{STATE_HELD}}' then
    return renew_lease(claim.key, find_lease(claim.key, stored.value, claim.id), ttl)
  end
  if not claim.is_key_free or stored.tombstone then return false end

  local ttl_ms = store_lease(claim.key, claim, ttl)
  if ttl_ms and claim.is_late then
    redis.call('SET', claim.tombstone_key, '{{TOMBSTONE_LATE}}', 'PX', ttl_ms)
  end
  return ttl_ms
end

-- Stores the minimum hold of a released lease. Returns the key's Redis TTL in ms, or false.
local function restore_hold(claim, stored)
  if stored.id == claim.id then
    -- The server may have lost the release.
    redis.call('DEL', claim.key)
  elseif not claim.is_key_free then
    return false
  end

  local value, ttl_ms = format_value(claim, claim.hold, claim.state), claim.remaining_ms
  if not redis.call('SET', claim.key, value, 'NX', 'PX', ttl_ms) then return false end

  redis.call('SET', claim.tombstone_key, '{{TOMBSTONE_RELEASED}}',
    'PX', ttl_ms + to_ms({{tombstone_ttl}}))
  if claim.is_late then
    redis.call('SET', claim.tombstone_key, '{{TOMBSTONE_LATE}}', 'PX', ttl_ms)
  end
  return ttl_ms
end

-- Whether the holder's work had ended before this epoch granted the key again.
local function has_ended_in_time(claim, stored)
  return claim.usage == '{{USED_EARLIER}}'
    and tonumber(claim.token) < epoch_start
    and tonumber(stored.last_token or 0) >= epoch_start
end

local function reclaim(claim)
  local stored = read_stored(claim)

  claim.replaces_older = has_older_lease(claim, stored)
  if claim.replaces_older then redis.call('DEL', claim.key) end
  local has_newer_token = (stored.last_token or '') > claim.token
  claim.is_key_free = (claim.replaces_older or not stored.value) and not has_newer_token
  claim.is_late = is_claim_late(claim, stored)

  -- How long the key is now blocked: 0 after a restored release, and false if nothing was restored.
  local blocked_ms
  if claim.state == '{{STATE_HELD}}' then
    blocked_ms = restore_held(claim, stored)
  elseif claim.state == '{{STATE_ON_HOLD}}' then
    blocked_ms = restore_hold(claim, stored)
  else
    blocked_ms = restore_release(claim, stored) and 0
  end

  if blocked_ms then
    store_token(claim.key, has_newer_token and stored.last_token or claim.token, blocked_ms)
    return claim.is_late and {{RECLAIM_LATE}} or {{RECLAIM_DONE}}
  end

  -- Nothing was restored. But if the holder's work had ended before the key was granted again, it
  -- has overlapped with nobody. The tombstone then keeps its release from reporting a loss.
  local may_still_release = claim.state ~= '{{STATE_RELEASED}}' and not stored.tombstone
  if may_still_release and has_ended_in_time(claim, stored) then
    store_tombstone(claim, '{{TOMBSTONE_RELEASED}}')
  end

  -- An earlier attempt of the release may have succeeded.
  if claim.state == '{{STATE_RELEASING}}' and stored.tombstone == '{{TOMBSTONE_RELEASED}}' then
    return {{RECLAIM_DONE}}
  end
  return {{RECLAIM_LOST}}
end

local reply = { now }
for i = 1, #KEYS do reply[i + 1] = reclaim(parse_claim(i)) end
return reply
