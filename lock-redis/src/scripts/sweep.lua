-- Gives a Redis TTL to records whose leases expired without a release. Records that are pinned or
-- were created in bulk have none, and would otherwise stay forever after their holder crashed.
--
-- Keys:
--   1..n  the records (see `record.lua`). In a Cluster, they are passed as arguments instead,
--         followed by the token floor of each one's slot.
-- Reply:
--   the number of records that were updated
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   record.lua  load_record, save_record, has_exclusive_lease
--   shared.lua  remove_expired
--   builder.rs  FLOOR_KEY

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
