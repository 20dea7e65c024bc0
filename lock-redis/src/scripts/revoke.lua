-- Removes live leases of a key, including minimum holds, and grants it to the next waiters.
--
-- Keys:
--   1  the record
-- Arguments:
--   1  the epoch id
--   2  the quarantine (see `epoch.lua`)
--   3  the channel for revocations
--   4  the token of the one lease to remove, or empty for all
-- Reply:
--   {how much longer the leases would have lasted, their ids...}

local record = load_record(KEYS[1])
remove_expired(record)

local only_token = tonumber(ARGV[4])
local latest_expiry = math.max(record.expiry, record.latest, now_us)
local ids = {}

if has_exclusive_lease(record) and (only_token or record.last) == record.last then
  ids[1] = record.id
  -- A lease that was released during its minimum hold must still count as released.
  if record.hold == '{{HOLD_RELEASED}}' then remember_released(record, record.id) end
  record.id, record.expiry, record.hold = NO_ID, 0, '0'
  -- In the format `lh1`, a reclaim need not read the tombstone, but must yield to a greater token.
  record.last = record.last + 1
elseif record.used > 0 and only_token then
  for _, id in ipairs(redis.call('ZRANGE', record.key .. ':x', 0, -1)) do
    if (read_shared(record, id) or {}).token == only_token then
      local lease = find_lease(record, id)
      ids[1], latest_expiry = id, lease.expiry
      remove_shared(record, id, lease)
      if record.used > 0 then update_latest_expiry(record) end
      break
    end
  end
elseif record.used > 0 then
  ids = redis.call('ZRANGE', record.key .. ':x', 0, -1)
  redis.call('DEL', record.key .. ':s', record.key .. ':x')
  record.used, record.limit, record.finite, record.latest = 0, 0, 0, 0
end

if #ids > 0 then
  ban_reclaims(record, ids, latest_expiry, ARGV[3], ' ' .. record.key)
  hand_off(record, ARGV[1], ARGV[2])
end

if record.dirty then save_record(record) end
table.insert(ids, 1, latest_expiry - now_us)
return ids
