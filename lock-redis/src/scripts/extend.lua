-- Extends a batch of independent leases. It never shortens one, and grants nothing to waiters.
--
-- Keys:
--   i       the record of lease i (see `record.lua`), or false if `extend_fast.lua`, which runs
--           first, has extended that lease
-- Arguments:
--   2i - 1  its id
--   2i      its new TTL
-- Reply: {now, outcomes...}, with one of these for each lease:
--   EXTEND_DONE
--   EXTEND_LOST       the lease has ended
--   an error message
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua   now
--   record.lua  load_record, save_record
--   hold.lua    is_held
--   shared.lua  remove_expired_shared
--   lease.lua   find_lease, renew_lease

local function extend(key, id, ttl)
  local record = load_record(key)
  remove_expired_shared(record)

  local lease = find_lease(record, id)
  if not is_held(lease) then
    if record.dirty then save_record(record) end
    return {{EXTEND_LOST}}
  end

  -- Save even an unchanged record, since that renews its Redis TTL.
  renew_lease(record, id, lease, ttl)
  save_record(record)
  return {{EXTEND_DONE}}
end

local reply = { now }
for i, key in ipairs(KEYS) do
  -- An error on one key must not cost the others their renewal. A Redis error may be a table.
  local ok, outcome = true, {{EXTEND_DONE}}
  if key then ok, outcome = pcall(extend, key, ARGV[2 * i - 1], tonumber(ARGV[2 * i])) end
  if not ok and type(outcome) == 'table' then outcome = outcome.err end
  reply[#reply + 1] = outcome
end
return reply
