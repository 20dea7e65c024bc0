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
--   ../clock.lua    now
--   companions.lua  now_us, companion_prefix, to_ms, read_floor, store_token
--   value.lua       LEASE_PATTERN, find_lease, format_value, store_lease, renew_lease
--   ../late.lua     epoch_start, counts_as_open, may_have_been_absent, is_late

-- A claim is what the client knows of lease i. Tokens are stored with 16 digits, so two of them can
-- be compared as strings.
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
  return {{stored_epoch_id}} or not counts_as_open or tonumber(stored.token) < epoch_start
end

local function is_claim_late(claim, stored)
  if claim.usage == '{{USED_EARLIER}}' then return false end
  if stored.tombstone == '{{TOMBSTONE_LATE}}' then return true end
  if stored.id == claim.id then return false end

  local greatest_token = math.max(tonumber(stored.last_token or 0), tonumber(read_floor()) or 0)
  return is_late(greatest_token, tonumber(claim.token), claim.usage)
end

-- Deletes an older lease from the key, and returns the claim's situation:
--
--   replaces_older   there was such a lease
--   has_newer_token  the key has had a greater token
--   is_key_free      it has not, and has no value now
--   may_overlap      the key may have had another holder while this one relied on its lease
local function make_way(claim, stored)
  local situation = { replaces_older = has_older_lease(claim, stored) }
  if situation.replaces_older then redis.call('DEL', claim.key) end

  local has_value = stored.value and not situation.replaces_older
  situation.has_newer_token = (stored.last_token or '') > claim.token
  situation.is_key_free = not has_value and not situation.has_newer_token
  situation.may_overlap = is_claim_late(claim, stored)
  return situation
end

-- The three `restore_` functions return for how many ms the key is now blocked, or false if they
-- have restored nothing.

-- Repeats a release, if the server has lost it.
local function restore_release(claim, stored, situation)
  local is_still_held = stored.id == claim.id and stored.state == '{{STATE_HELD}}'
  if is_still_held then redis.call('DEL', claim.key) end

  -- A release that is still being retried learns its outcome from the tombstone.
  local needs_outcome = claim.state == '{{STATE_RELEASING}}' and not stored.tombstone
  if is_still_held or situation.replaces_older or (situation.is_key_free and needs_outcome) then
    local tombstone = situation.may_overlap and '{{TOMBSTONE_LATE}}' or '{{TOMBSTONE_RELEASED}}'
    store_tombstone(claim, tombstone)
    return 0
  end

  -- Another process may think that the caller is absent, and restore the lease. Prevent that.
  if claim.state == '{{STATE_RELEASED}}' and may_have_been_absent and not stored.tombstone then
    store_tombstone(claim, '{{TOMBSTONE_ENDED}}')
  end
  return false
end

-- Stores a lease that has a holder.
local function restore_held(claim, stored, situation)
  local ttl = claim.remaining_ms * 1000

  -- The server has the lease, but may have lost an extension.
  if stored.id == claim.id and stored.state == '{{STATE_HELD}}' then
    return renew_lease(claim.key, find_lease(claim.key, stored.value, claim.id), ttl)
  end
  if not situation.is_key_free or stored.tombstone then return false end

  local ttl_ms = store_lease(claim.key, claim, ttl)
  if ttl_ms and situation.may_overlap then
    redis.call('SET', claim.tombstone_key, '{{TOMBSTONE_LATE}}', 'PX', ttl_ms)
  end
  return ttl_ms
end

-- Stores the minimum hold of a released lease.
local function restore_hold(claim, stored, situation)
  if stored.id == claim.id then
    -- The server may have lost the release.
    redis.call('DEL', claim.key)
  elseif not situation.is_key_free then
    return false
  end

  local value, ttl_ms = format_value(claim, claim.hold, claim.state), claim.remaining_ms
  if not redis.call('SET', claim.key, value, 'NX', 'PX', ttl_ms) then return false end

  redis.call('SET', claim.tombstone_key, '{{TOMBSTONE_RELEASED}}',
    'PX', ttl_ms + to_ms({{tombstone_ttl}}))
  -- A late lease counts as lost instead, but as in `restore_held`, only while it blocks the key.
  if situation.may_overlap then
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
  local situation = make_way(claim, stored)

  local blocked_ms
  if claim.state == '{{STATE_HELD}}' then
    blocked_ms = restore_held(claim, stored, situation)
  elseif claim.state == '{{STATE_ON_HOLD}}' then
    blocked_ms = restore_hold(claim, stored, situation)
  else
    blocked_ms = restore_release(claim, stored, situation)
  end

  if blocked_ms then
    local greatest_token = situation.has_newer_token and stored.last_token or claim.token
    store_token(claim.key, greatest_token, blocked_ms)
    return situation.may_overlap and {{RECLAIM_LATE}} or {{RECLAIM_DONE}}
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
