-- Releases a lease or removes a waiter, and grants the key to the next waiters.
--
-- Keys:
--   1..n  the records
-- Arguments:
--   1  `<id> <kind> `, where the kind is KIND_PLAIN, KIND_TOMBSTONE or KIND_ABANDON
--   2  `<epoch id> <quarantine>` (see `epoch.lua`)
--   3  the channel of the calling process
-- Replies:
--   {RELEASE_DONE, now}
--   {RELEASE_ALREADY_DONE, now}
--   {RELEASE_UNKNOWN_ID, now}
--   {RELEASE_LOST, now}

local id, kind = string.match(ARGV[1], '^(%x+) (%w+) $')
local epoch_id = string.sub(ARGV[2], 1, {{EPOCH_ID_LEN}})
local quarantine = string.sub(ARGV[2], {{EPOCH_ID_LEN}} + 2)
local outcome = {{RELEASE_LOST}}

for _, key in ipairs(KEYS) do remove_expired(load_record(key)) end

for _, key in ipairs(KEYS) do
  local record = load_record(key)
  local lease = find_lease(record, id)
  local may_unblock_waiters = false

  local waiter = not lease and find_waiter(record, id)
  if waiter then
    dequeue(record, waiter)
    -- Only the first waiter of a process polls, so any other would not notice its removal.
    if kind ~= '{{KIND_ABANDON}}' then notify(waiter.channel, 'look ' .. id) end
    may_unblock_waiters = true
  end

  if not lease or lease.hold == '{{HOLD_RELEASED}}' then
    -- This may be a retry after a lost reply, so the client needs to know why the lease is gone.
    if outcome ~= {{RELEASE_DONE}} and (lease or was_released(record, id)) then
      outcome = {{RELEASE_ALREADY_DONE}}
    end
    if outcome == {{RELEASE_LOST}} and record.id ~= id
      and not has_tombstone(record, 'revoked ' .. id)
    then
      outcome = {{RELEASE_UNKNOWN_ID}}
    end
    if has_tombstone(record, 'late ' .. id) then outcome = {{RELEASE_LOST}} end

    -- The acquire may still be in flight on an old connection.
    add_tombstones(record, { id })
  elseif not is_held(lease) then
    -- The lease has expired during its minimum hold. It is not marked as released, so that a retry
    -- of this call reports the loss too.
    may_unblock_waiters = kind == '{{KIND_ABANDON}}'
    if may_unblock_waiters then end_lease(record, id, lease) end
    add_tombstones(record, { id }, not may_unblock_waiters and lease.expiry + {{tombstone_ttl}})
  else
    -- After a flush, another process may have reclaimed the lease late without its holder knowing.
    outcome, may_unblock_waiters =
      has_tombstone(record, 'late ' .. id) and {{RELEASE_LOST}} or {{RELEASE_DONE}}, true
    if kind ~= '{{KIND_PLAIN}}' then add_tombstones(record, { id }) end

    -- The grant time is in the future if the clock has stepped back.
    local held_until = hold_end(lease) - math.max(lease.granted - now_us, 0)
    if held_until > now_us and kind ~= '{{KIND_ABANDON}}' then
      update_lease(record, id, lease, held_until, '{{HOLD_RELEASED}}')
      wake_first_waiter(record)
    else
      end_lease(record, id, lease)
    end
  end

  if may_unblock_waiters then hand_off(record, epoch_id, quarantine, ARGV[3]) end
  if record.dirty then save_record(record) end
end

return { outcome, now }
