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
  FLOOR = ARGV[#KEYS + i] or FLOOR

  local ok, summary = pcall(function()
    -- The totals include expired leases and waiters until those are removed.
    local record = load_record(key)
    remove_expired(record)
    if record.count > 0 and record.finite == 0 and record.waiting_finite > 0 then
      refresh_waiting_limit(record)
    end
    if record.dirty then save_record(record) end

    if not has_exclusive_lease(record) and record.used == 0 and record.count == 0 then
      return {{SUMMARY_NONE}}
    end

    local lease = {{SUMMARY_NONE}}
    if has_exclusive_lease(record) then
      lease = describe(find_lease(record, record.id), record.holder)
    end

    local limit = record.finite > 0 and record.limit
      or record.count > 0 and record.waiting_finite > 0 and record.waiting_limit
      or 0
    return { lease, record.used, limit, record.count }
  end)

  if not ok and type(summary) == 'table' then summary = summary.err end
  reply[#reply + 1] = summary
end
return reply
