-- Summarizes keys from the totals in their records, without listing holders or waiters.
--
-- Keys:
--   1..n  the records (for a Cluster, see `KEY_NAMES_IN_CLUSTER` in `mod.rs`)
-- Reply: {now, summaries...}, with one of these for each key:
--   SUMMARY_NONE
--   {the exclusive lease as in `inspect.lua` or SUMMARY_NONE, permits in use, limit or 0, waiters}
--   an error message

local reply = { now }
for i, key in ipairs(KEYS) do
  -- In a Cluster, each slot has its own floor.
  FLOOR_KEY = ARGV[#KEYS + i] or FLOOR_KEY

  local ok, summary = pcall(function()
    -- The totals include expired leases and waiters until those are removed.
    local record = load_record(key)
    remove_expired(record)
    if record.waiter_count > 0 and record.limited_leases == 0 and record.limited_waiters > 0 then
      refresh_waiter_limit(record)
    end
    if record.dirty then save_record(record) end

    if not has_exclusive_lease(record) and record.held_permits == 0 and record.waiter_count == 0 then
      return {{SUMMARY_NONE}}
    end

    local lease = {{SUMMARY_NONE}}
    if has_exclusive_lease(record) then
      lease = describe(find_lease(record, record.id), record.holder)
    end

    local limit = record.limited_leases > 0 and record.shared_limit
      or record.waiter_count > 0 and record.limited_waiters > 0 and record.waiter_limit
      or 0
    return { lease, record.held_permits, limit, record.waiter_count }
  end)

  if not ok and type(summary) == 'table' then summary = summary.err end
  reply[#reply + 1] = summary
end
return reply
