-- Releases a lease on a plain key (see `value.lua`) that the calling process does not track, and
-- notifies its holder. After a data loss, the holder or its peers would reclaim (restore) it. The
-- id's tombstone prevents that. This ban lasts for `ban_margin_ms` beyond the lease's expiry.
--
-- Key: the lock key
-- Arguments (3 is unused):
--   1  `<id> <kind> `, as in `release.lua`
--   2  `<epoch id> <epoch status>`. The status is empty while the epoch is known to be open.
--   4  the channel for revocations
-- Reply: {outcome, now}, and the lease's remaining time if this call or an earlier one has ended it
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `../mod.rs`). Names from other files:
--   ../clock.lua    now
--   ../hold.lua     is_held
--   companions.lua  companion_prefix, to_ms
--   value.lua       find_lease
--   announce.lua    announce_revocation

-- The body of this function is `release.lua`, which also writes the tombstone.
local function release()
{{release}}
end

-- The argument is removed, since it has another meaning in `release.lua`.
local channel = table.remove(ARGV, 4)
local key, id = KEYS[1], string.sub(ARGV[1], 1, {{ID_LEN}})
local epoch_status = string.sub(ARGV[2], {{EPOCH_ID_LEN}} + 2)
local tombstone_key = companion_prefix(key) .. ':gone:' .. id
local ban_margin_ms = to_ms({{max_prepublished_ttl}} + {{tombstone_ttl}})

-- `release` resets the tombstone's TTL, so a retry has to restore the ban of an earlier attempt.
-- This is negative if there is no tombstone.
local earlier_ban_ms = redis.call('PTTL', tombstone_key)
local lease = find_lease(key, redis.call('MGET', key)[1], id)
local has_holder = is_held(lease)
local ban_ms = has_holder and redis.call('PTTL', key) + ban_margin_ms or earlier_ban_ms

-- `release` reports a success with only the time.
local release_reply = release()
local outcome = type(release_reply) == 'table' and release_reply[1] or {{RELEASE_DONE}}
if has_holder then announce_revocation(channel, id) end

local needs_ban = ban_ms > redis.call('PTTL', tombstone_key)
if needs_ban then
  redis.call('PEXPIRE', tombstone_key, ban_ms)
elseif epoch_status ~= '' and outcome == {{RELEASE_LOST}} then
  -- The server may have lost the lease. The tombstone rejects a reclaim of it until it expires.
  redis.call('PEXPIRE', tombstone_key, to_ms({{unlisted_limit}} + {{tombstone_ttl}}))
end

-- A retry finds no lease, but can tell its remaining time from the ban.
local is_retry = not lease and outcome == {{RELEASE_ALREADY_DONE}}
if needs_ban and (has_holder or is_retry) then
  local remaining_ms = math.max(ban_ms - ban_margin_ms, 0)
  return { outcome, now, remaining_ms * 1000 }
end
return { outcome, now }
