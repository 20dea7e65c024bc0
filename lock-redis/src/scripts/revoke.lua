-- Removes every live lease of a key, including minimum holds, and grants it to the next waiters.
--
-- Keys:
--   1  the record
-- Arguments:
--   1  the epoch id
--   2  the quarantine (see `epoch.lua`)
--   3  the channel for revocations
-- Reply:
--   {how much longer the leases would have lasted, their ids...}

local record = load_record(KEYS[1])
remove_expired(record)

local latest_expiry = math.max(record.expiry, record.latest, now_us)
local tombstones = {}
local reply = { latest_expiry - now_us }

if has_exclusive_lease(record) then
  reply[2] = record.id
  -- A lease that was released during its minimum hold must still count as released.
  if record.hold == '{{HOLD_RELEASED}}' then remember_released(record, record.id) end
  record.id, record.expiry, record.hold = NO_ID, 0, '0'
  -- In the format `lh1`, a reclaim need not read the tombstone, but must yield to a greater token.
  record.last = record.last + 1
elseif record.used > 0 then
  for _, id in ipairs(redis.call('ZRANGE', record.key .. ':x', 0, -1)) do reply[#reply + 1] = id end
  redis.call('DEL', record.key .. ':s', record.key .. ':x')
  record.used, record.limit, record.finite, record.latest = 0, 0, 0, 0
end

if #reply > 1 then
  -- Unlike a grant, a revocation does not depend on who receives it, so it may be replicated.
  for i = 2, #reply do
    redis.pcall('PUBLISH', ARGV[3] .. ':keys', 'revoked ' .. reply[i] .. ' ' .. record.key)
    tombstones[i - 1] = 'revoked ' .. reply[i]
  end

  -- A holder may miss the message. Reclaims must fail for as long as it may consider the lease
  -- valid, or its manifest may list it.
  add_tombstones(record, tombstones, latest_expiry + {{published_ahead}} + {{tombstone_ttl}})
  hand_off(record, ARGV[1], ARGV[2])
end

if record.dirty then save_record(record) end
return reply
