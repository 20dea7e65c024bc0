-- Releases a lease on a plain key (see `value.lua`) that the calling process does not track, and
-- notifies its holder. After a data loss, the holder or its peers would reclaim (restore) it. To
-- ban that, the id's tombstone is kept for `ban_margin_ms` beyond the lease's expiry.
--
-- Key: the lock key
-- Arguments (3 is unused):
--   1  `<id> <kind of release> `
--   2  `<epoch id> <quarantine>`; the latter is usually empty, but not after a data loss
--   4  the channel for revocations
-- Reply: {outcome, now}, and the lease's remaining time if this call or an earlier one has ended it
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `../mod.rs`). Names from other files:
--   ../clock.lua  now
--   ../hold.lua   is_held
--   value.lua     companion_prefix, to_ms, find_lease
--   announce.lua  announce_revocation

-- The body of this function is `release.lua`, which also writes the tombstone.
local function release()
{{release}}
end

-- The argument is removed, since it has another meaning in `release.lua`.
local channel = table.remove(ARGV, 4)
local key, id = KEYS[1], string.sub(ARGV[1], 1, {{ID_LEN}})
local tombstone_key = companion_prefix(key) .. ':gone:' .. id
local ban_margin_ms = to_ms({{max_prepublished_ttl}} + {{tombstone_ttl}})

-- How long the tombstone must last. `release` resets its TTL, so a retry has to restore the ban of
-- an earlier attempt.
local ban_ms = redis.call('PTTL', tombstone_key)
local lease = find_lease(key, redis.call('MGET', key)[1], id)
local has_holder = is_held(lease)
if has_holder then ban_ms = redis.call('PTTL', key) + ban_margin_ms end

-- `release` reports a success with only the time.
local reply = release()
if type(reply) ~= 'table' then reply = { {{RELEASE_DONE}}, now } end
if has_holder then announce_revocation(channel, id) end

local has_quarantine = #ARGV[2] > {{EPOCH_ID_LEN}} + 1
if ban_ms > redis.call('PTTL', tombstone_key) then
  -- `release` has given the tombstone too short a TTL for the ban.
  redis.call('PEXPIRE', tombstone_key, ban_ms)
  local is_retry = not lease and reply[1] == {{RELEASE_ALREADY_DONE}}
  if has_holder or is_retry then reply[3] = math.max(ban_ms - ban_margin_ms, 0) * 1000 end
elseif has_quarantine and reply[1] == {{RELEASE_LOST}} then
  -- The server may have lost the lease. Reject its reclaim for as long as one can arrive.
  redis.call('PEXPIRE', tombstone_key, to_ms({{unlisted_limit}} + {{tombstone_ttl}}))
end
return reply
