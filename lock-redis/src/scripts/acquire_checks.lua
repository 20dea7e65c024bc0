-- The second step of `acquire.lua`: replies if the request may neither be granted nor queued,
-- because of its semaphore limit or a data loss. `records` has the state of each key.
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua    now
--   record.lua   now_us
--   lease.lua    is_compatible
--   queue.lua    clear_unused_semaphore_limit
--   epoch.lua    grant_blocker, ensure_floor, enter_epoch
--   acquire.lua  request, epoch_status, records, save_and_reply, reply_contended

-- All holders and waiters of a semaphore must agree on its limit. This returns the limit in use,
-- if the request has another one.
local function conflicting_limit(record)
  if not request.permits or request.limit == 0 then return nil end

  if record.limited_leases > 0 and record.shared_limit ~= request.limit then
    return record.shared_limit
  end
  local waiters_have_limit = record.waiter_count > 0 and record.limited_waiters > 0
  if waiters_have_limit and record.waiter_limit ~= request.limit then
    return record.waiter_limit
  end
end

for _, record in ipairs(records) do
  -- If only waiters disagree, they may have expired.
  if conflicting_limit(record) and record.limited_leases == 0 then
    clear_unused_semaphore_limit(record)
  end
  if conflicting_limit(record) then
    return save_and_reply({ {{ACQUIRE_LIMIT_MISMATCH}}, conflicting_limit(record) })
  end
end

-- After a data loss, a key may only look free, so nothing is granted or queued until the new
-- epoch opens. If nothing blocks the grant but the token floor is missing, the server was flushed.
local blocker, quarantine_end = grant_blocker(records, request.epoch_id, epoch_status)
if blocker == 'wrong epoch' or (not blocker and not ensure_floor(request.epoch_id)) then
  return save_and_reply({ {{ACQUIRE_WRONG_EPOCH}} })
end
if blocker == 'quarantine' then
  -- If a key has a conflicting holder, that is the more useful reason to report.
  for _, record in ipairs(records) do
    if not is_compatible(record, request) then
      return reply_contended(record, { {{ACQUIRE_HELD}}, now }, 0)
    end
  end
  return save_and_reply({ {{ACQUIRE_HELD}}, now, {{REASON_QUARANTINE}}, quarantine_end - now_us })
end
for _, record in ipairs(records) do enter_epoch(record, request.epoch_id) end
