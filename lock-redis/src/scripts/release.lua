-- Releases a lease or removes a waiter, and grants the key to the next waiters.
--
-- Keys: the records of the lease's lock keys (see `record.lua`)
-- Arguments:
--   1  `<id> <kind> `, where the kind is one of:
--        KIND_PLAIN      an ordinary release
--        KIND_TOMBSTONE  a duplicate of the acquire may be in flight, so the id gets a tombstone
--        KIND_ABANDON    also, the caller never received the lease, so no minimum hold applies
--   2  `<epoch id> <epoch status>`, which say whether the server may grant (see `epoch.lua`)
--   3  the channel of the calling process
-- Reply: {outcome, now}, where the outcome is one of:
--   RELEASE_DONE          this call has released the lease
--   RELEASE_ALREADY_DONE  an earlier call has
--   RELEASE_UNKNOWN_ID    the server has no trace of the lease
--   RELEASE_LOST          it has expired, was revoked, or was reclaimed late: restored after a data
--                         loss, when its key may have had another holder (see `late.lua`)
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua       now
--   record.lua      now_us, load_record, save_record
--   tombstones.lua  was_released, has_tombstone, add_tombstones, has_marker
--   hold.lua        hold_end, is_held
--   shared.lua      remove_expired_shared
--   lease.lua       find_lease, update_lease, end_lease
--   queue.lua       find_waiter, dequeue
--   handoff.lua     notify, wake_first_waiter
--   epoch.lua       serve_if_open

local id, kind = string.match(ARGV[1], '^(%x+) (%w+) $')
local epoch_id = string.sub(ARGV[2], 1, {{EPOCH_ID_LEN}})
local epoch_status = string.sub(ARGV[2], {{EPOCH_ID_LEN}} + 2)
local is_abandoned = kind == '{{KIND_ABANDON}}'
-- One outcome covers all keys. They are visited in order, and what each has changes it like this:
--
--   the marker `late <id>`          RELEASE_LOST, unless the lease has expired in its minimum hold
--   otherwise a live lease          RELEASE_DONE
--   an earlier release              RELEASE_ALREADY_DONE, unless it is RELEASE_DONE
--   no trace of the id              RELEASE_UNKNOWN_ID, if it is still RELEASE_LOST
--   an expired or a revoked lease   no change
local outcome = {{RELEASE_LOST}}

-- Load all records first, so that another application's value fails the script before it releases
-- anything. They are cached, so the second loop does not read them again.
for _, key in ipairs(KEYS) do remove_expired_shared(load_record(key)) end

for _, key in ipairs(KEYS) do
  local record = load_record(key)
  local lease = find_lease(record, id)
  local may_unblock_waiters = false

  local waiter = not lease and find_waiter(record, id)
  if waiter then
    dequeue(record, waiter)
    -- The waiter may not be polling, so `look` tells it to retry and learn of its removal. An
    -- abandoned waiter has left by itself.
    if not is_abandoned then notify(waiter.channel, 'look ' .. id) end
    may_unblock_waiters = true
  end

  local has_nothing_to_release = not lease or lease.hold == '{{HOLD_RELEASED}}'
  if has_nothing_to_release then
    -- Find out why. This may be a retry after a lost reply, which finds the minimum hold of its
    -- released lease, or its id among the released ones.
    if outcome ~= {{RELEASE_DONE}} and (lease or was_released(record, id)) then
      outcome = {{RELEASE_ALREADY_DONE}}
    end
    -- A lost lease leaves a trace: its id in the record if it expired, or a tombstone if revoked.
    if outcome == {{RELEASE_LOST}} then
      local is_known = record.id == id or has_tombstone(record, 'revoked ' .. id)
      if not is_known then outcome = {{RELEASE_UNKNOWN_ID}} end
    end
    -- A lease that was reclaimed late counts as lost, even if an earlier call has released it.
    if has_marker(record, 'late ' .. id) then outcome = {{RELEASE_LOST}} end

    -- The acquire may still be in flight on an old connection, and a tombstone will reject it.
    add_tombstones(record, { id })
  elseif not is_held(lease) then
    -- The lease has expired during its minimum hold. It is not marked as released, so that a retry
    -- of this call reports the loss too.
    if is_abandoned then
      end_lease(record, id, lease)
      add_tombstones(record, { id })
      may_unblock_waiters = true
    else
      add_tombstones(record, { id }, lease.expiry + {{tombstone_ttl}})
    end
  else
    -- The lease is live, but another process may have reclaimed it late without its holder knowing.
    outcome = has_marker(record, 'late ' .. id) and {{RELEASE_LOST}} or {{RELEASE_DONE}}
    may_unblock_waiters = true
    if kind ~= '{{KIND_PLAIN}}' then add_tombstones(record, { id }) end

    -- The key stays blocked for the rest of the minimum hold. If the clock has stepped back, the
    -- grant time is in the future, and the hold counts from now.
    local hold_ends = hold_end(lease) - math.max(lease.granted - now_us, 0)
    if hold_ends > now_us and not is_abandoned then
      update_lease(record, id, lease, hold_ends, '{{HOLD_RELEASED}}')
      wake_first_waiter(record)
    else
      end_lease(record, id, lease)
    end
  end

  if may_unblock_waiters then serve_if_open(record, epoch_id, epoch_status, ARGV[3]) end
  if record.dirty then save_record(record) end
end

return { outcome, now }
