-- Stores the ids of revoked leases. Processes copy them, so that none reclaims (restores) such a
-- lease from a manifest that still lists it. `manifests.lua` removes those that have expired.
--
--   item_expiries_key  has a member `revoked <lease id>` for each, scored by its expiry
--   manifests_key      has the time of the last change in the field `revoked`
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `../mod.rs`). Names from other files:
--   ../clock.lua   now
--   arguments.lua  manifests_key, item_expiries_key, now_us, caller

local function store_revocations()
  local has_changed = false
  for remaining, id in string.gmatch(caller.revocations, '(%d+) (%x+)') do
    local expiry = now_us + remaining
    local stored = redis.call('ZSCORE', item_expiries_key, 'revoked ' .. id)
    -- The holder reports a much earlier expiry once its manifest no longer lists the lease. A
    -- smaller difference is not worth a change, which makes every process copy the ids again.
    local is_much_earlier = stored and tonumber(stored) > expiry + {{max_prepublished_ttl}}
    if not stored or is_much_earlier then
      redis.call('ZADD', item_expiries_key, string.format('%d', expiry), 'revoked ' .. id)
      has_changed = true
    end
  end

  if has_changed then redis.call('HSET', manifests_key, 'revoked', now) end
end
