-- Tries once to acquire a plain key. Plain keys have no shared leases and no queue.
--
-- Key: the lock key, which other libraries lock too (`value.lua` has its format)
-- Arguments (as in `../acquire.lua`; the others are ignored):
--   1  the claim: `<id> <minimum hold> - <holder>`
--   2  the TTL
--   3  `lh1 - <epoch id>`
--   6  the epoch's status (see `../epoch.lua`): after a data loss, until when nothing is granted
-- Replies:
--   `now` alone: granted, and the token is `now`
--   {ACQUIRE_GRANTED, now, token, TTL}
--   {ACQUIRE_HELD, now, reason, retry after, granted, holder if any}
--   {ACQUIRE_ID_REUSED}
--   {ACQUIRE_WRONG_EPOCH}
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `../mod.rs`). Names from other files:
--   ../clock.lua    now
--   ../hold.lua     is_held
--   companions.lua  now_us, companion_prefix, read_floor, store_token
--   value.lua       LEASE_PATTERN, find_lease, store_lease, renew_lease
--   describe.lua    describe_holder
--   ../epoch.lua    grant_blocker, ensure_floor

local key = KEYS[1]
local id = string.sub(ARGV[1], 1, {{ID_LEN}})
local epoch_status = ARGV[6] or ''
local ttl = tonumber(ARGV[2])

-- Two companion keys have the key's last token, and a tombstone if this id has ended.
local companions = companion_prefix(key)
local value, stored_token, tombstone =
  unpack(redis.call('MGET', key, companions .. ':plain', companions .. ':gone:' .. id))

local function reply_held()
  local remaining_ms = redis.call('PTTL', key)
  local _, _, granted_at = string.match(value or '', LEASE_PATTERN)
  -- Another library's lock has no grant time, and may have no TTL.
  local retry_after = remaining_ms >= 0 and (remaining_ms + 1) * 1000 or ''
  local holder = describe_holder(key, value)
  return { {{ACQUIRE_HELD}}, now, {{REASON_LEASE}}, retry_after, granted_at or '', holder }
end

-- A retry after a lost reply finds its own lease, and extends it. That works even if the lease has
-- expired and only its minimum hold is left, unless it was released.
local lease = find_lease(key, value, id)
if lease then
  -- A release after the lease's own expiry leaves only a tombstone.
  local was_released = lease.hold == '{{HOLD_RELEASED}}' or (tombstone and not is_held(lease))
  if was_released then return reply_held() end

  -- During a quarantine, an old primary may still be serving, and would not see the extension.
  local closed_until = tonumber(epoch_status)
  if closed_until then
    local retry_after = math.max(closed_until - now_us, {{MIN_RETRY_DELAY}})
    return { {{ACQUIRE_HELD}}, now, {{REASON_QUARANTINE}}, retry_after }
  end

  store_token(key, lease.token, renew_lease(key, lease, ttl))
  return { {{ACQUIRE_GRANTED}}, now, lease.token, ARGV[2] }
end

if tombstone then return { {{ACQUIRE_ID_REUSED}} } end
if value then return reply_held() end

-- `{{first epoch}}` is the index at which the id begins.
local epoch_id = string.sub(ARGV[3], {{first epoch}})

-- After a data loss, the key may only look free until the new epoch opens. If nothing blocks the
-- grant but the token floor is missing, the server was flushed. `{}` says that there is no record.
local blocker, quarantine_end = grant_blocker({}, epoch_id, epoch_status)
if blocker == 'wrong epoch' or (not blocker and not ensure_floor(epoch_id)) then
  return { {{ACQUIRE_WRONG_EPOCH}} }
end
if blocker == 'quarantine' then
  return { {{ACQUIRE_HELD}}, now, {{REASON_QUARANTINE}}, quarantine_end - now_us }
end

-- The token is the time, unless an earlier token is at least as great. The token floor is a bound
-- for those of all keys. It is always read, since a reclaim may have given this key an old token.
-- Tokens and times have 16 digits, so they can be compared as strings.
local token = now
local last_token = read_floor()
if stored_token and stored_token > last_token then last_token = stored_token end
if last_token >= now then token = string.format('%016d', last_token + 1) end

local hold, holder = string.match(ARGV[1], '^ (%d+) %- (.*)$', {{ID_LEN}} + 1)
local new_lease = { id = id, token = token, granted = now_us, hold = hold, holder = holder }
local ttl_ms = store_lease(key, new_lease, ttl)
-- The key may exist after all, because `MGET` reports a value of another type as missing.
if not ttl_ms then return reply_held() end
store_token(key, token, ttl_ms)

if token == now then return now end
return { {{ACQUIRE_GRANTED}}, now, token, ARGV[2] }
