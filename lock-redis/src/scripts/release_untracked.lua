-- Releases a lease that the calling process does not track, such as that of another process. After
-- a data loss, the holder or its peers would reclaim (restore) the lease, since they don't know of
-- this release. So the lease also counts as revoked.
--
-- Keys:
--   1  the record of the lock key (see `record.lua`)
-- Arguments:
--   1..3  as in `release.lua`
--   4     the channel for revocations
-- Replies:
--   {outcome, now} as in `release.lua`
--   {outcome, now, how much longer the lease would have lasted} if this call or an earlier attempt
--     has ended it
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   record.lua      now_us, load_record, save_record
--   tombstones.lua  has_tombstone, add_tombstones
--   hold.lua        is_held
--   shared.lua      remove_expired
--   lease.lua       find_lease
--   ban.lua         BAN_MARGIN, ban_reclaims

-- The body of this function is `release.lua`.
local function release()
{{release}}
end

local id = string.sub(ARGV[1], 1, {{ID_LEN}})
local record = load_record(KEYS[1])
remove_expired(record)

local lease = find_lease(record, id)
local has_holder = is_held(lease)
-- This stores the tombstone `revoked <id>`, and tells the holder. The empty suffix keeps the
-- record's name out of that message, so only a process that tracks the lease reacts.
if has_holder then ban_reclaims(record, { id }, lease.expiry, ARGV[4], '') end
local reply = release()

-- The second argument is `<epoch id> <quarantine>`. The latter is usually empty, but not while the
-- server is recovering from a data loss.
local has_quarantine = #ARGV[2] > {{EPOCH_ID_LEN}} + 1
local is_released = has_holder or reply[1] == {{RELEASE_ALREADY_DONE}}
if is_released and has_tombstone(record, 'revoked ' .. id) then
  -- The tombstone lasts `BAN_MARGIN` longer than the lease would have, so even a retry can compute
  -- that time.
  local banned_until = redis.call('ZSCORE', record.key .. ':t', 'revoked ' .. id)
  reply[3] = math.max(banned_until - BAN_MARGIN - now_us, 0)
elseif reply[1] == {{RELEASE_UNKNOWN_ID}} and has_quarantine then
  -- The server may have lost the lease. Reject its reclaim for as long as one can arrive.
  add_tombstones(record, { id }, now_us + {{unlisted_limit}} + {{tombstone_ttl}})
  save_record(record)
end
return reply
