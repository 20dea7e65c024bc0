-- Gives a Redis TTL to records whose leases expired without a release. Records that are pinned or
-- were created in bulk have none, and would otherwise stay forever after their holder crashed.
--
-- Keys:
--   1..n  the records (for a Cluster, see `KEY_NAMES_IN_CLUSTER` in `mod.rs`)
-- Reply:
--   the number of records that were updated

local swept_count = 0
for i, key in ipairs(KEYS) do
  -- In a Cluster, each slot has its own floor.
  FLOOR_KEY = ARGV[#KEYS + i] or FLOOR_KEY

  -- A foreign value raises an error, and is skipped.
  pcall(function()
    local record = load_record(key)
    remove_expired(record)

    -- A release would have zeroed the grant time.
    if record.dirty or (record.granted > 0 and not has_exclusive_lease(record)) then
      save_record(record)
      swept_count = swept_count + 1
    end
  end)
end
return swept_count
