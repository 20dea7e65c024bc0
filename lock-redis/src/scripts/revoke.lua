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
local latest_expiry = math.max(record.expiry, record.shared_until, now_us)
local ids = {}

if has_exclusive_lease(record) and (only_token or record.last_token) == record.last_token then
  ids[1] = record.id
  -- A lease that was released during its minimum hold must still count as released.
  if record.hold == '{{HOLD_RELEASED}}' then remember_released(record, record.id) end
  record.id, record.expiry, record.hold = NO_ID, 0, '0'
  -- In the format `lh1`, a reclaim need not read the tombstone, but must yield to a greater token.
  record.last_token = record.last_token + 1
elseif record.held_permits > 0 and only_token then
  for _, id in ipairs(redis.call('ZRANGE', record.key .. ':x', 0, -1)) do
    if (read_shared(record, id) or {}).token == only_token then
      local lease = find_lease(record, id)
      ids[1], latest_expiry = id, lease.expiry
      remove_shared(record, id, lease)
      if record.held_permits > 0 then update_shared_until(record) end
      break
    end
  end
elseif record.held_permits > 0 then
  ids = redis.call('ZRANGE', record.key .. ':x', 0, -1)
  redis.call('DEL', record.key .. ':s', record.key .. ':x')
  record.held_permits, record.shared_limit, record.limited_leases, record.shared_until = 0, 0, 0, 0
end

if #ids > 0 then
  ban_reclaims(record, ids, latest_expiry, ARGV[3], ' ' .. record.key)
  hand_off(record, ARGV[1], ARGV[2])
end

if record.dirty then save_record(record) end
table.insert(ids, 1, latest_expiry - now_us)
return ids
