-- Releases a lease on a plain key. Unless argument 4 lets it delete everything, it leaves the key's
-- last token, and a tombstone that says how the id has ended.
--
-- Key: the lock key, which other libraries lock too (`value.lua` has its format)
-- Arguments (in the layout of `../release.lua`, so 2 and 3 are unused):
--   1  `<id> <kind> `. The kind is KIND_ABANDON if the caller never received the lease, so that its
--      minimum hold does not apply.
--   4  present if the id need not be remembered, since no duplicate of its acquire can arrive
-- Replies:
--   now                          this call has released the lease
--   {RELEASE_ALREADY_DONE, now}  an earlier call has
--   {RELEASE_UNKNOWN_ID, now}    the server has no trace of an id that need not be remembered
--   {RELEASE_LOST, now}          the lease has ended otherwise, or was reclaimed late: restored
--                                after a data loss, when its key may have had another holder
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `../mod.rs`). Names from other files:
--   ../clock.lua    now
--   ../hold.lua     hold_end, is_held
--   companions.lua  now_us, companion_prefix, to_ms, store_token
--   value.lua       find_lease, format_value

local key = KEYS[1]
local id, kind = string.match(ARGV[1], '^(%x+) (%w+) $')
local may_forget_id = ARGV[4] ~= nil
local tombstone_key = companion_prefix(key) .. ':gone:' .. id

local stored_value, tombstone = unpack(redis.call('MGET', key, tombstone_key))
local lease = find_lease(key, stored_value, id)

-- 'ended' also covers a lease that was released, and of which only the minimum hold is left.
local state = 'ended'
if is_held(lease) then
  state = 'held'
elseif lease and lease.hold ~= '{{HOLD_RELEASED}}' then
  state = 'expired_in_hold'
end

if may_forget_id and not lease and not tombstone then return { {{RELEASE_UNKNOWN_ID}}, now } end

-- Release without a trace, by deleting the key's last token (`:plain`) too. The token floor, which
-- the grant has raised, keeps later tokens greater. A token that is ahead of the clock takes the
-- ordinary path.
if may_forget_id and state == 'held' and lease.token < now then
  redis.call('DEL', key, companion_prefix(key) .. ':plain')
  return now
end

local remaining_hold_ms = 0
if state ~= 'ended' and kind ~= '{{KIND_ABANDON}}' then
  -- The grant time is in the future if the clock has stepped back.
  remaining_hold_ms = math.max(to_ms(hold_end(lease) - math.max(lease.granted, now_us)), 0)
end

-- Another process may have reclaimed the lease late without its holder knowing.
local was_late = tombstone == '{{TOMBSTONE_LATE}}'
local was_released = tombstone == '{{TOMBSTONE_RELEASED}}'

-- The tombstone rejects a delayed duplicate of the acquire, and tells a retry what happened.
local new_tombstone = '{{TOMBSTONE_ENDED}}'
if was_late then
  new_tombstone = '{{TOMBSTONE_LATE}}'
elseif state == 'held' or was_released then
  new_tombstone = '{{TOMBSTONE_RELEASED}}'
end
redis.call('SET', tombstone_key, new_tombstone, 'PX', remaining_hold_ms + to_ms({{tombstone_ttl}}))

if state == 'ended' then
  return { was_released and {{RELEASE_ALREADY_DONE}} or {{RELEASE_LOST}}, now }
end

store_token(key, lease.token, remaining_hold_ms)
if remaining_hold_ms > 0 then
  redis.call('SET', key, format_value(lease, lease.hold, '{{STATE_ON_HOLD}}'),
    'PX', remaining_hold_ms)
else
  redis.call('DEL', key)
end

if was_late or state == 'expired_in_hold' then return { {{RELEASE_LOST}}, now } end
return now
