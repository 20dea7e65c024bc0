-- Revokes the live leases of a key, including minimum holds, and grants it to the next waiters. The
-- holders are notified, and tombstones keep them from restoring their leases after a data loss.
--
-- Key: the record of the lock key (see `record.lua`)
-- Arguments:
--   1  the epoch id
--   2  the epoch's status; these two say whether the server may grant (see `epoch.lua`)
--   3  the channel on which holders learn of revocations
--   4  the token of the one lease to revoke, or empty for all
-- Reply: {how much longer the leases would have lasted, their ids...}
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   record.lua      now_us, NO_ID, load_record, save_record, has_exclusive_lease
--   tombstones.lua  remember_released
--   shared.lua      read_shared, remove_shared, remove_expired_shared, update_shared_until
--   lease.lua       find_lease
--   epoch.lua       serve_if_open
--   ban.lua         ban_reclaims

local epoch_id, epoch_status, channel = ARGV[1], ARGV[2], ARGV[3]
local only_token = tonumber(ARGV[4])

local record = load_record(KEYS[1])
remove_expired_shared(record)
local expiry_of_all = math.max(record.expiry, record.shared_until, now_us)

-- Each of these three returns the ids that it has revoked, and until when those would have lasted.
-- Shared leases are stored in the hash `<record>:s`, and their ids in the sorted set `<record>:x`.

local function revoke_exclusive()
  local id = record.id
  -- A lease that was released during its minimum hold must still count as released.
  if record.hold == '{{HOLD_RELEASED}}' then remember_released(record, id) end
  record.id, record.expiry, record.hold = NO_ID, 0, '0'

  -- The holder may try to restore the lease after a data loss. Not every client checks the
  -- tombstone then, but all give up if the key has a greater token.
  record.last_token = record.last_token + 1
  return { id }, expiry_of_all
end

local function revoke_shared_with_token(token)
  for _, id in ipairs(redis.call('ZRANGE', record.key .. ':x', 0, -1)) do
    local candidate = read_shared(record, id)
    if candidate and candidate.token == token then
      local lease = find_lease(record, id)
      remove_shared(record, id, lease)
      if record.held_permits > 0 then update_shared_until(record) end
      return { id }, lease.expiry
    end
  end
  return {}, expiry_of_all
end

local function revoke_all_shared()
  local ids = redis.call('ZRANGE', record.key .. ':x', 0, -1)
  redis.call('DEL', record.key .. ':s', record.key .. ':x')
  record.held_permits, record.shared_limit, record.limited_leases, record.shared_until = 0, 0, 0, 0
  return ids, expiry_of_all
end

local ids, latest_expiry = {}, expiry_of_all
if has_exclusive_lease(record) and (not only_token or only_token == record.last_token) then
  ids, latest_expiry = revoke_exclusive()
elseif record.held_permits > 0 and only_token then
  ids, latest_expiry = revoke_shared_with_token(only_token)
elseif record.held_permits > 0 then
  ids, latest_expiry = revoke_all_shared()
end

if #ids > 0 then
  local message_suffix = ' ' .. record.key
  -- This notifies the holders and stores the tombstones, which marks the record as dirty.
  ban_reclaims(record, ids, latest_expiry, channel, message_suffix)
  serve_if_open(record, epoch_id, epoch_status)
end
if record.dirty then save_record(record) end

local reply = ids
table.insert(reply, 1, latest_expiry - now_us)
return reply
