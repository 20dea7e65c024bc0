-- Stores leases and releases on plain keys again, after the server may have lost them. A missing
-- lease is restored unless another library holds the key, or a newer lease has been granted.
--
-- Keys:
--   i  the lock key of lease i
-- Arguments:
--   as in `../reclaim.lua`
-- Reply: {now, outcomes...}, with one of these for each lease:
--   RECLAIM_DONE
--   RECLAIM_LATE
--   RECLAIM_LOST

local reply = { now }
for i, key in ipairs(KEYS) do
  local id, hold, holder = string.match(ARGV[3 * i - 2], '^(%x+) (%d+) %- (.*)$')
  local token, remaining, age, state, usage =
    string.match(ARGV[3 * i - 1], '^(%d+) (%d+) (%d+) ({{any_state}}) ({{any_usage}})$')

  local token_key = companion_prefix(key) .. ':plain'
  local tombstone_key = companion_prefix(key) .. ':gone:' .. id
  -- {value, last token, tombstone}
  local stored = redis.call('MGET', key, token_key, tombstone_key)

  -- From here on `remaining` is in ms, and `PX` would reject 0.
  token, remaining = string.format('%016d', token), math.max(to_ms(remaining), 1)
  local stored_id, stored_token, _, _, stored_state = string.match(stored[1] or '', LEASE_PATTERN)

  -- A lease with a lower token must have ended before this one was granted, unless this epoch has
  -- granted it (see `has_new_lease` in `../reclaim.lua`).
  local replaces_older = stored_id and stored_id ~= id and stored_token < token
    and ({{stored_epoch_id}} or not is_open or tonumber(stored_token) < epoch_start)
  if replaces_older then redis.call('DEL', key) end

  local is_free = (replaces_older or not stored[1]) and (stored[2] or '') <= token
  local is_restored = false
  local late = usage ~= '{{USED_EARLIER}}' and (stored[3] == '{{TOMBSTONE_LATE}}'
    or stored_id ~= id and is_late(
      math.max(tonumber(stored[2] or 0), tonumber(read_floor()) or 0), tonumber(token), usage))

  if state == '{{STATE_RELEASED}}' or state == '{{STATE_RELEASING}}' then
    local is_stored = stored_id == id and stored_state == '{{STATE_HELD}}'
    if is_stored then redis.call('DEL', key) end

    -- A release that is still being retried learns its outcome from the tombstone.
    is_restored = is_stored or replaces_older
      or (is_free and state == '{{STATE_RELEASING}}' and not stored[3])
    if is_restored then
      redis.call('SET', tombstone_key, late and '{{TOMBSTONE_LATE}}' or '{{TOMBSTONE_RELEASED}}',
        'PX', to_ms({{tombstone_ttl}}))
    end

    -- Keep another process from restoring the lease from an outdated manifest.
    if state == '{{STATE_RELEASED}}' and was_absent and not (is_restored or stored[3]) then
      redis.call('SET', tombstone_key, '{{TOMBSTONE_ENDED}}', 'PX', to_ms({{tombstone_ttl}}))
    end
    remaining = 0
  elseif stored_id == id and stored_state == '{{STATE_HELD}}' and state == '{{STATE_HELD}}' then
    -- The server has the lease, but may have lost an extension.
    remaining = renew_lease(key, find_lease(key, stored[1], id), remaining * 1000)
    is_restored = true
  elseif (stored_id == id and state == '{{STATE_ON_HOLD}}')
    or (is_free and not (stored[3] and state == '{{STATE_HELD}}'))
  then
    -- The server lacks the lease, or may lack its release into a minimum hold.
    local lease = { id = id, token = token, granted = now_us - age, hold = hold, holder = holder }
    if stored_id == id then redis.call('DEL', key) end
    if state == '{{STATE_HELD}}' then
      remaining = store_lease(key, lease, remaining * 1000)
      is_restored = remaining
    else
      is_restored = redis.call('SET', key, format_value(lease, hold, state), 'NX', 'PX', remaining)
    end

    if is_restored and state == '{{STATE_ON_HOLD}}' then
      redis.call('SET', tombstone_key, '{{TOMBSTONE_RELEASED}}',
        'PX', remaining + to_ms({{tombstone_ttl}}))
    end
    if is_restored and late then
      redis.call('SET', tombstone_key, '{{TOMBSTONE_LATE}}', 'PX', remaining)
    end
  end

  if is_restored then
    store_token(key, (stored[2] or '') > token and stored[2] or token, remaining)
  end

  -- The work had ended before this epoch granted the key again, so the release counts as done.
  if not (is_restored or stored[3]) and usage == '{{USED_EARLIER}}'
    and state ~= '{{STATE_RELEASED}}'
    and tonumber(token) < epoch_start and tonumber(stored[2] or 0) >= epoch_start
  then
    redis.call('SET', tombstone_key, '{{TOMBSTONE_RELEASED}}', 'PX', to_ms({{tombstone_ttl}}))
  end

  reply[i + 1] = is_restored and (late and {{RECLAIM_LATE}} or {{RECLAIM_DONE}})
    -- An earlier attempt of the release may have succeeded.
    or (state == '{{STATE_RELEASING}}' and stored[3] == '{{TOMBSTONE_RELEASED}}'
      and {{RECLAIM_DONE}} or {{RECLAIM_LOST}})
end
return reply
