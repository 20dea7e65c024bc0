-- The first step of `acquire.lua`: replies if the id holds the lease already, or has ended.
--
-- The client retries after a lost reply, and to extend the short lease that a waiter is offered
-- (see `handoff.lua`). A retry finds the same mode and token on every key. Anything else is a
-- reused id. `records` has the state of each key (see `record.lua`).
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua       now
--   record.lua      now_us
--   tombstones.lua  is_retired
--   lease.lua       find_lease, renew_lease, is_released_in_hold
--   acquire.lua     request, has_ticket, epoch_status, records, save_and_reply, has_same_mode,
--                   reply_granted, reply_contended

local keys_held = 0
local existing_lease
-- The first key on which the lease was released, and only its minimum hold is left.
local released_record
for _, record in ipairs(records) do
  local lease = find_lease(record, request.id)
  if lease then
    local has_other_token = existing_lease and existing_lease.token ~= lease.token
    if has_other_token or not has_same_mode(lease) then
      return save_and_reply({ {{ACQUIRE_ID_REUSED}} })
    end

    keys_held, existing_lease = keys_held + 1, lease
    if is_released_in_hold(record, request.id, lease) then
      released_record = released_record or record
    end
  elseif is_retired(record, request.id) then
    return save_and_reply({ {{ACQUIRE_ID_REUSED}} })
  end
end

if keys_held == #records then
  -- A released id can't be granted again, so it must not wait. A single attempt finds the key held.
  if released_record then
    if has_ticket then return save_and_reply({ {{ACQUIRE_ID_REUSED}} }) end
    return reply_contended(released_record, { {{ACQUIRE_HELD}}, now }, released_record.waiter_count)
  end

  -- A retry extends the lease, which is unsafe during a quarantine: an old primary may still be
  -- serving, and would grant the key at the old expiry.
  local closed_until = tonumber(epoch_status)
  if closed_until then
    local retry_after = math.max(closed_until - now_us, {{MIN_RETRY_DELAY}})
    return save_and_reply({ {{ACQUIRE_HELD}}, now, {{REASON_QUARANTINE}}, retry_after })
  end

  local shortest_ttl = math.huge
  for _, record in ipairs(records) do
    local ttl = renew_lease(record, request.id, find_lease(record, request.id), request.ttl)
    shortest_ttl, record.dirty = math.min(shortest_ttl, ttl), true
  end
  return reply_granted(existing_lease.token, shortest_ttl)
elseif keys_held > 0 then
  return save_and_reply({ {{ACQUIRE_ID_REUSED}} })
end
