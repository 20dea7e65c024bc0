-- Releases a lease on a plain key.
--
-- Keys:
--   1  the lock key
-- Arguments (2 and 3 are ignored):
--   1  `<id> <kind> `, as in `../release.lua`
--   4  present if the id need not be remembered
-- Replies:
--   now, if it is released
--   {RELEASE_ALREADY_DONE, now}
--   {RELEASE_UNKNOWN_ID, now}
--   {RELEASE_LOST, now}

local key = KEYS[1]
local id, kind = string.match(ARGV[1], '^(%x+) (%w+) $')
local tombstone_key = companion_prefix(key) .. ':gone:' .. id

-- {value, tombstone}
local stored = redis.call('MGET', key, tombstone_key)
local lease = find_lease(key, stored[1], id)
local has_holder = is_held(lease)

-- If the id need not be remembered, nothing stays, since the floor covers the token. So a retry
-- finds no trace of the lease.
if ARGV[4] and not lease and not stored[2] then return { {{RELEASE_UNKNOWN_ID}}, now } end
if has_holder and ARGV[4] and lease.token < now then
  redis.call('DEL', key, companion_prefix(key) .. ':plain')
  return now
end

-- The grant time is in the future if the clock has stepped back.
local is_unreleased = lease and lease.hold ~= '{{HOLD_RELEASED}}'
local remaining_hold_ms = is_unreleased and kind ~= '{{KIND_ABANDON}}'
  and math.max(to_ms(hold_end(lease) - math.max(lease.granted, now_us)), 0)
  or 0

local is_released = has_holder or stored[2] == '{{TOMBSTONE_RELEASED}}'
-- After a flush, another process may have reclaimed the lease late without its holder knowing.
local was_late = stored[2] == '{{TOMBSTONE_LATE}}'

-- The tombstone rejects a delayed duplicate of the acquire, and tells a retry what happened.
redis.call('SET', tombstone_key,
  was_late and '{{TOMBSTONE_LATE}}'
    or is_released and '{{TOMBSTONE_RELEASED}}'
    or '{{TOMBSTONE_ENDED}}',
  'PX', remaining_hold_ms + to_ms({{tombstone_ttl}}))
if not is_unreleased then
  return { is_released and {{RELEASE_ALREADY_DONE}} or {{RELEASE_LOST}}, now }
end

store_token(key, lease.token, remaining_hold_ms)
if remaining_hold_ms > 0 then
  redis.call('SET', key, format_value(lease, lease.hold, '{{STATE_ON_HOLD}}'),
    'PX', remaining_hold_ms)
else
  redis.call('DEL', key)
end
return (was_late or not has_holder) and { {{RELEASE_LOST}}, now } or now
