-- Keeps leases that were ended by someone else from being reclaimed, and notifies their holders.

-- A holder may miss the message. Reclaims must fail for as long as it may consider the lease valid,
-- or its manifest may list it, which is this long after the lease's expiry.
local BAN_MARGIN = {{max_prepublished_ttl}} + {{tombstone_ttl}}

-- None of the leases would have lasted beyond `expiry`. Each message ends with `suffix`.
local function ban_reclaims(record, ids, expiry, channel, suffix)
  local tombstones = {}
  for i, id in ipairs(ids) do
    -- Unlike a grant, this does not depend on who receives it, so it may be replicated.
    redis.pcall('PUBLISH', channel .. ':keys', 'revoked ' .. id .. suffix)
    tombstones[i] = 'revoked ' .. id
  end
  add_tombstones(record, tombstones, expiry + BAN_MARGIN)
end
