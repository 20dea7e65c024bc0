-- Extends a batch of independent leases. It never shortens one, and grants nothing to waiters.
--
-- Keys:
--   i       the record of lease i
-- Arguments:
--   2i - 1  its id
--   2i      its new TTL
-- Reply: {now, outcomes...}, with one of these for each lease:
--   EXTEND_DONE
--   EXTEND_LOST
--   an error message

local reply = { now }
for i, key in ipairs(KEYS) do
  local id = ARGV[2 * i - 1]
  local ttl = tonumber(ARGV[2 * i])

  -- An error on one key must not cost the other leases their renewal.
  local ok, outcome = pcall(function()
    -- `extend_fast.lua` has handled this one.
    if not key then return {{EXTEND_DONE}} end

    local record = load_record(key)
    remove_expired(record)
    local lease = find_lease(record, id)
    if not is_held(lease) then
      if record.dirty then save_record(record) end
      return {{EXTEND_LOST}}
    end

    -- Save even an unchanged record, since that renews its Redis TTL.
    renew_lease(record, id, lease, ttl)
    save_record(record)
    return {{EXTEND_DONE}}
  end)

  if not ok and type(outcome) == 'table' then outcome = outcome.err end
  reply[#reply + 1] = outcome
end
return reply
