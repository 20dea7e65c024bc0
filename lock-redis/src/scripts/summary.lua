-- Summarizes lock keys from the totals in their records, without listing holders or waiters. It
-- also writes: to get correct totals, it removes expired shared leases and some expired waiters.
--
-- Keys: the n records (see `record.lua`)
-- Arguments: none, except in a Cluster, where a call can't declare keys of several slots. There:
--   1..n     the records, which a prelude (see `builder.rs`) has copied to `KEYS` by now
--   n+1..2n  for each record, the key of its slot's token floor (a lower bound for new tokens)
-- Reply: {now, summaries...}, with one of these for each key:
--   SUMMARY_NONE if the key is unused
--   {exclusive lease or SUMMARY_NONE, permits in use, semaphore limit or 0, number of waiters},
--     where the lease is {permits, limit, token, expiry, granted, minimum hold, holder}
--   an error message
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua     now
--   record.lua    load_record, save_record, has_exclusive_lease
--   shared.lua    remove_expired_shared
--   lease.lua     find_lease
--   queue.lua     clear_unused_semaphore_limit
--   describe.lua  describe
--   builder.rs    floor_key

local function waiters_have_limit(record)
  return record.waiter_count > 0 and record.limited_waiters > 0
end

-- The semaphore limit of the holders, or else of the waiters, or else 0.
local function semaphore_limit(record)
  if record.limited_leases > 0 then return record.shared_limit end
  if waiters_have_limit(record) then return record.waiter_limit end
  return 0
end

local function summarize(key)
  local record = load_record(key)
  remove_expired_shared(record)
  -- If only waiters have a limit, it must not be reported once they have all expired.
  if record.limited_leases == 0 and waiters_have_limit(record) then
    clear_unused_semaphore_limit(record)
  end
  if record.dirty then save_record(record) end

  local exclusive_lease = {{SUMMARY_NONE}}
  if has_exclusive_lease(record) then
    exclusive_lease = describe(find_lease(record, record.id), record.holder)
  elseif record.held_permits == 0 and record.waiter_count == 0 then
    return {{SUMMARY_NONE}}
  end
  return { exclusive_lease, record.held_permits, semaphore_limit(record), record.waiter_count }
end

local reply = { now }
for i, key in ipairs(KEYS) do
  -- `save_record` may raise the token floor, and finds it through the variable `floor_key`.
  local floor_of_slot = ARGV[#KEYS + i]
  if floor_of_slot then floor_key = floor_of_slot end

  -- An error on one key must not fail the others. A Redis error may be a table `{err = text}`.
  local ok, summary = pcall(summarize, key)
  if not ok and type(summary) == 'table' then summary = summary.err end
  reply[#reply + 1] = summary
end
return reply
