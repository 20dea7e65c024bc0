-- Summarizes keys from the totals in their records, without listing holders or waiters.
--
-- Keys:
--   1..n  the records (see `record.lua`). In a Cluster, they are passed as arguments instead,
--         followed by the token floor of each one's slot.
-- Reply: {now, summaries...}, with one of these for each key:
--   SUMMARY_NONE if the key is unused
--   {the exclusive lease as in `inspect.lua` or SUMMARY_NONE, permits in use, limit or 0, waiters}
--   an error message
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua     now
--   record.lua    load_record, save_record, has_exclusive_lease
--   shared.lua    remove_expired
--   lease.lua     find_lease
--   queue.lua     refresh_waiter_limit
--   describe.lua  describe
--   builder.rs    FLOOR_KEY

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
  -- The totals include expired leases and waiters until those are removed.
  local record = load_record(key)
  remove_expired(record)
  if record.limited_leases == 0 and waiters_have_limit(record) then refresh_waiter_limit(record) end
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
  -- `save_record` may raise the floor, and in a Cluster each slot has its own.
  FLOOR_KEY = ARGV[#KEYS + i] or FLOOR_KEY

  -- An error on one key must not fail the others. That of a Redis command may be a table.
  local ok, summary = pcall(summarize, key)
  if not ok and type(summary) == 'table' then summary = summary.err end
  reply[#reply + 1] = summary
end
return reply
