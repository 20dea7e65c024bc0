-- Gives a Redis TTL to records whose leases expired without a release. Records that are pinned or
-- were created in bulk have none, and would otherwise stay forever after their holder crashed.
--
-- Keys: the records (see `record.lua`)
-- Arguments: in a Cluster, the records and their token floors, as in `summary.lua`
-- Reply: the number of records that were updated
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   record.lua  load_record, save_record, has_exclusive_lease
--   shared.lua  remove_expired_shared
--   builder.rs  floor_key

local swept_count = 0
for i, key in ipairs(KEYS) do
  -- `save_record` may raise the token floor, and finds it through the variable `floor_key`.
  local floor_of_slot = ARGV[#KEYS + i]
  if floor_of_slot then floor_key = floor_of_slot end

  -- A foreign value raises an error, and is skipped.
  pcall(function()
    local record = load_record(key)
    remove_expired_shared(record)

    -- A release would have zeroed the grant time.
    if record.dirty or (record.granted > 0 and not has_exclusive_lease(record)) then
      save_record(record)
      swept_count = swept_count + 1
    end
  end)
end
return swept_count
