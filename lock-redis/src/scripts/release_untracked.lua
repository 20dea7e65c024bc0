-- Releases a lease that the calling process does not track. The process that does, and the copies
-- of its manifest, must not reclaim it, so it also counts as revoked.
--
-- Keys:
--   1  the record
-- Arguments:
--   1..3  as in `release.lua`
--   4     the channel for revocations
-- Replies:
--   {outcome, now} as in `release.lua`
--   {outcome, now, how much longer the lease would have lasted} if this call has ended it, or an
--   earlier attempt

local function release()
{{release}}
end

local id = string.sub(ARGV[1], 1, {{ID_LEN}})
local record = load_record(KEYS[1])
remove_expired(record)

local lease = find_lease(record, id)
local has_holder = is_held(lease)
-- Without the record's name, the message concerns only a process that tracks the lease.
if has_holder then ban_reclaims(record, { id }, lease.expiry, ARGV[4], '') end
local reply = release()

local is_released = has_holder or reply[1] == {{RELEASE_ALREADY_DONE}}
if is_released and has_tombstone(record, 'revoked ' .. id) then
  local banned_until = redis.call('ZSCORE', record.key .. ':t', 'revoked ' .. id)
  reply[3] = math.max(banned_until - BAN_MARGIN - now_us, 0)
elseif reply[1] == {{RELEASE_UNKNOWN_ID}} and #ARGV[2] > {{EPOCH_ID_LEN}} + 1 then
  -- In a quarantine, the lease may not have been reclaimed yet.
  add_tombstones(record, { id }, now_us + {{unlisted_limit}} + {{tombstone_ttl}})
  save_record(record)
end
return reply
