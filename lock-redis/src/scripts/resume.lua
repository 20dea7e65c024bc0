-- Completes a handover: replaces an exclusive lease with a new one that has a greater token. The
-- key is never free in between, and the waiters of this epoch keep their positions.
--
-- Keys:
--   1  the record
-- Arguments (as in `acquire.lua`, except for 4):
--   1  the new lease's claim
--   2  its TTL
--   3  `lh1 - <epoch id>`
--   4  the id of the lease to replace
--   5  ignored
--   6  the quarantine (see `epoch.lua`)
-- Replies:
--   {ACQUIRE_GRANTED, now, token, TTL}
--   {ACQUIRE_HELD, now, REASON_LEASE, ''} if there is no such lease to replace
--   {ACQUIRE_HELD, now, REASON_QUARANTINE, retry after}
--   {ACQUIRE_ID_REUSED}
--   {ACQUIRE_WRONG_EPOCH}

local request = { ttl = tonumber(ARGV[2]) }
local old_id = ARGV[4]
request.id, request.hold, request.holder = string.match(ARGV[1], '^(%x+) (%d+) %- (.*)$')

local record = load_record(KEYS[1])
remove_expired(record)

local function save_and_reply(reply)
  if record.dirty then save_record(record) end
  return reply
end

local new_lease = find_lease(record, request.id)
if new_lease and (new_lease.permits or is_given_up(record, request.id, new_lease))
  or not new_lease and is_retired(record, request.id)
then
  return save_and_reply({ {{ACQUIRE_ID_REUSED}} })
end

-- During a quarantine, the old lease may have been resumed already, in writes that were lost.
local epoch_id = string.sub(ARGV[3], {{first epoch}})
local blocker = grant_blocker({ record }, epoch_id, ARGV[6])
if blocker == 'EPOCH' or not (blocker or ensure_floor(epoch_id)) then
  return save_and_reply({ {{ACQUIRE_WRONG_EPOCH}} })
end
if blocker then
  return save_and_reply({ {{ACQUIRE_HELD}}, now, {{REASON_QUARANTINE}}, blocker - now_us })
end

-- This is a retry after a lost reply.
if new_lease then
  local ttl = renew_lease(record, request.id, new_lease, request.ttl)
  return save_and_reply({ {{ACQUIRE_GRANTED}}, now, string.format('%d', new_lease.token), ttl })
end

-- Another process may have reclaimed the old lease late, from a manifest older than the `detach`.
local old_lease = not has_tombstone(record, 'late ' .. old_id) and find_lease(record, old_id)
if not is_held(old_lease) or old_lease.permits then
  return save_and_reply({ {{ACQUIRE_HELD}}, now, {{REASON_LEASE}}, '' })
end

-- The epoch id protects the new lease from reclaims (see `has_new_lease` in `reclaim.lua`).
enter_epoch(record, epoch_id)
request.epoch_id = record.epoch_id

local token = next_token({ record }, epoch_id)
add_tombstones(record, { old_id })
grant(record, request, token)

if record.waiter_count > 0 and record.expiry < old_lease.expiry then wake_first_waiter(record) end
return save_and_reply({ {{ACQUIRE_GRANTED}}, now, string.format('%d', token), request.ttl })
