-- Releases a lease that the calling process does not track, such as that of another process. After
-- a data loss, the holder or its peers would reclaim (restore) the lease, since they don't know of
-- this release. So the lease also counts as revoked.
--
-- Key: the record of the lock key (see `record.lua`)
-- Arguments:
--   1  `<id> <kind> `, as in `release.lua`
--   2  `<epoch id> <epoch status>`. The status is empty while the epoch is known to be open.
--   3  the channel of the calling process
--   4  the channel for revocations
-- Replies:
--   {outcome, now} as in `release.lua`
--   {outcome, now, how much longer the lease would have lasted} if this call or an earlier attempt
--     has ended it
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   record.lua      now_us, load_record, save_record
--   tombstones.lua  has_tombstone, add_tombstones
--   hold.lua        is_held
--   shared.lua      remove_expired_shared
--   lease.lua       find_lease
--   ban.lua         BAN_MARGIN, ban_reclaims

-- The body of this function is `release.lua`.
local function release()
{{release}}
end

local id = string.sub(ARGV[1], 1, {{ID_LEN}})
local epoch_status = string.sub(ARGV[2], {{EPOCH_ID_LEN}} + 2)
-- Records are cached, so `release` works on this same table.
local record = load_record(KEYS[1])
remove_expired_shared(record)

local lease = find_lease(record, id)
local has_holder = is_held(lease)
if has_holder then
  -- This stores the tombstone `revoked <id>`, and tells the holder. The message does not name the
  -- record, so only a process that tracks the lease reacts.
  local channel, message_suffix = ARGV[4], ''
  ban_reclaims(record, { id }, lease.expiry, channel, message_suffix)
end
local reply = release()

-- Either this call or an earlier attempt has ended the lease.
local is_released = has_holder or reply[1] == {{RELEASE_ALREADY_DONE}}
if is_released and has_tombstone(record, 'revoked ' .. id) then
  -- The tombstone lasts `BAN_MARGIN` longer than the lease would have, so even a retry can compute
  -- that time.
  local banned_until = redis.call('ZSCORE', record.key .. ':t', 'revoked ' .. id)
  reply[3] = math.max(banned_until - BAN_MARGIN - now_us, 0)
elseif reply[1] == {{RELEASE_UNKNOWN_ID}} and epoch_status ~= '' then
  -- The server may have lost the lease. This tombstone rejects a reclaim of it, but a reclaim that
  -- arrives after the tombstone has expired can still restore the lease.
  add_tombstones(record, { id }, now_us + {{unlisted_limit}} + {{tombstone_ttl}})
  save_record(record)
end
return reply
