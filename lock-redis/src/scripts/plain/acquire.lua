-- Tries once to acquire a plain key. Plain keys have no shared leases and no queue.
--
-- Keys:
--   1  the lock key
-- Arguments (as in `../acquire.lua`; the others are ignored):
--   1  the claim
--   2  the TTL
--   3  `lh1 - <epoch id>`
--   6  the quarantine
-- Replies:
--   now, if it is granted with that token
--   {ACQUIRE_GRANTED, now, token, TTL}
--   {ACQUIRE_HELD, now, reason, retry after, granted, holder if any}
--   {ACQUIRE_ID_REUSED}
--   {ACQUIRE_WRONG_EPOCH}

local key = KEYS[1]
local id = string.sub(ARGV[1], 1, {{ID_LEN}})
local quarantine = ARGV[6] or ''
local companions = companion_prefix(key)
local ttl = tonumber(ARGV[2])

-- {value, last token, tombstone}
local stored = redis.call('MGET', key, companions .. ':plain', companions .. ':gone:' .. id)
local value = stored[1]

local function reply_held()
  local remaining_ms = redis.call('PTTL', key)
  local _, _, granted_at = string.match(value or '', LEASE_PATTERN)
  return {
    {{ACQUIRE_HELD}}, now, {{REASON_LEASE}},
    remaining_ms >= 0 and (remaining_ms + 1) * 1000 or '',
    granted_at or '',
    describe_holder(key, value),
  }
end

-- A retry after a lost reply finds its own lease, and extends it. That lease may have expired
-- during its minimum hold, unless the id was released.
local lease = find_lease(key, value, id)
if lease then
  if lease.hold == '{{HOLD_RELEASED}}' or (stored[3] and not is_held(lease)) then
    return reply_held()
  end

  -- An old primary may still be serving, and it would grant the key at the old expiry.
  if tonumber(quarantine) then
    return {
      {{ACQUIRE_HELD}}, now, {{REASON_QUARANTINE}},
      math.max(quarantine - now_us, {{MIN_RETRY_DELAY}}),
    }
  end

  store_token(key, lease.token, renew_lease(key, lease, ttl))
  return { {{ACQUIRE_GRANTED}}, now, lease.token, ARGV[2] }
end

if stored[3] then return { {{ACQUIRE_ID_REUSED}} } end
if value then return reply_held() end

-- Unless the epoch is open, the key may only look free because its lease was lost.
local epoch_id = string.sub(ARGV[3], {{first epoch}})
local blocker = grant_blocker({}, epoch_id, quarantine)
if blocker == 'EPOCH' or not (blocker or ensure_floor(epoch_id)) then
  return { {{ACQUIRE_WRONG_EPOCH}} }
end
if blocker then return { {{ACQUIRE_HELD}}, now, {{REASON_QUARANTINE}}, blocker - now_us } end

-- The floor always counts, since a reclaim may have stored an old token after newer ones expired.
local token = now
local last_token = read_floor()
if stored[2] and stored[2] > last_token then last_token = stored[2] end
if last_token >= now then token = string.format('%016d', last_token + 1) end

-- The key may exist after all, because `MGET` reports a value of another type as missing.
local hold, holder = string.match(ARGV[1], '^ (%d+) %- (.*)$', {{ID_LEN}} + 1)
local ttl_ms =
  store_lease(key, { id = id, token = token, granted = now_us, hold = hold, holder = holder }, ttl)
if not ttl_ms then return reply_held() end
store_token(key, token, ttl_ms)

if token == now then return now end
return { {{ACQUIRE_GRANTED}}, now, token, ARGV[2] }
