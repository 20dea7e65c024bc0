-- Completes a handover, in which one process detaches an exclusive lease and another resumes it.
-- The lease is replaced by a new one with a greater token. The key is never free in between, and
-- the waiters of this epoch keep their positions.
--
-- Key: the record of the lock key (see `record.lua`)
-- Arguments (in the layout of `acquire.lua`, so 5 is unused):
--   1  the new lease's claim: `<id> <minimum hold> - <holder>`
--   2  its TTL
--   3  the start of a record: `lh1 - <epoch id>`
--   4  the id of the lease to replace
--   5  ignored
--   6  the epoch's status (see `epoch.lua`): after a data loss, until when nothing is granted
-- Replies:
--   {ACQUIRE_GRANTED, now, token, TTL}
--   {ACQUIRE_HELD, now, REASON_LEASE, ''} if there is no such lease to replace
--   {ACQUIRE_HELD, now, REASON_QUARANTINE, retry after}
--   {ACQUIRE_ID_REUSED}
--   {ACQUIRE_WRONG_EPOCH}
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua       now
--   record.lua      now_us, load_record, save_record
--   tombstones.lua  is_retired, add_tombstones, has_marker
--   hold.lua        is_held
--   shared.lua      remove_expired_shared
--   lease.lua       next_token, grant, find_lease, renew_lease, is_released_in_hold
--   handoff.lua     wake_first_waiter
--   epoch.lua       grant_blocker, ensure_floor, enter_epoch

local request = { ttl = tonumber(ARGV[2]) }
local old_id = ARGV[4]
request.id, request.hold, request.holder = string.match(ARGV[1], '^(%x+) (%d+) %- (.*)$')

local record = load_record(KEYS[1])
remove_expired_shared(record)

local function save_and_reply(reply)
  if record.dirty then save_record(record) end
  return reply
end

-- The new id must be unused, unless this is a retry and finds its own lease. That lease is
-- exclusive (it has no `permits`), and has not been released.
local new_lease = find_lease(record, request.id)
local is_id_reused
if new_lease then
  is_id_reused = new_lease.permits or is_released_in_hold(record, request.id, new_lease)
else
  is_id_reused = is_retired(record, request.id)
end
if is_id_reused then return save_and_reply({ {{ACQUIRE_ID_REUSED}} }) end

-- During a quarantine, the old lease may have been resumed already, in writes that were lost. A
-- missing token floor reveals a flush, which the client has yet to learn of.
local epoch_id = string.sub(ARGV[3], {{first epoch}})
local blocker, quarantine_end = grant_blocker({ record }, epoch_id, ARGV[6])
local was_flushed = not blocker and not ensure_floor(epoch_id)
if blocker == 'wrong epoch' or was_flushed then
  return save_and_reply({ {{ACQUIRE_WRONG_EPOCH}} })
end
if blocker == 'quarantine' then
  return save_and_reply({ {{ACQUIRE_HELD}}, now, {{REASON_QUARANTINE}}, quarantine_end - now_us })
end

-- This is a retry after a lost reply.
if new_lease then
  local ttl = renew_lease(record, request.id, new_lease, request.ttl)
  return save_and_reply({ {{ACQUIRE_GRANTED}}, now, string.format('%d', new_lease.token), ttl })
end

-- After a data loss, another process may have restored the old lease too late (see `late.lua`).
-- The key may then have had another holder, so that lease can't be resumed.
local old_lease = not has_marker(record, 'late ' .. old_id) and find_lease(record, old_id)
-- Only a live exclusive lease can be resumed. A shared one has `permits`.
if not is_held(old_lease) or old_lease.permits then
  return save_and_reply({ {{ACQUIRE_HELD}}, now, {{REASON_LEASE}}, '' })
end

-- With this epoch's id in the record, no reclaim can displace the new lease (see `restore.lua`).
enter_epoch(record, epoch_id)
request.epoch_id = record.epoch_id

local token = next_token({ record }, epoch_id)
add_tombstones(record, { old_id })
grant(record, request, token)

-- The first waiter plans to retry when the old lease would have expired.
if record.waiter_count > 0 and record.expiry < old_lease.expiry then wake_first_waiter(record) end
return save_and_reply({ {{ACQUIRE_GRANTED}}, now, string.format('%d', token), request.ttl })
