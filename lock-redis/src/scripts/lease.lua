-- Grants, finds and ends the leases of a record.
--
-- An exclusive lease is stored in the record itself. For shared leases (read locks and semaphore
-- permits), the record has only totals, and two more Redis keys have the details:
--
--   :s  a hash from id to `<permits> <limit> <token> <granted> <hold> <holder>`
--   :x  a sorted set of ids, scored by expiry
--
-- A lease or request is exclusive if its `permits` is nil. A `limit` of 0 means unlimited.

local function read_shared(record, id)
  local text = redis.call('HGET', record.key .. ':s', id)
  if not text then return nil end

  local permits, limit, token, granted, hold, holder =
    string.match(text, '^(%d+) (%d+) (%d+) (%d+) (%w+) (.*)$')
  return {
    permits = tonumber(permits),
    limit = tonumber(limit),
    token = tonumber(token),
    granted = tonumber(granted),
    hold = hold,
    holder = holder,
  }
end

local function write_shared(record, id, lease)
  redis.call('HSET', record.key .. ':s', id, string.format('%d %d %d %d %s %s',
    lease.permits, lease.limit, lease.token, lease.granted, lease.hold, lease.holder))
end

local function add_shared(record, id, lease, expiry)
  -- Entries that outlived their record are not in its totals, but would be subtracted on expiry.
  if record.held_permits == 0 then redis.call('DEL', record.key .. ':s', record.key .. ':x') end

  write_shared(record, id, lease)
  redis.call('ZADD', record.key .. ':x', string.format('%d', expiry), id)

  record.held_permits = record.held_permits + lease.permits
  if lease.limit > 0 then record.shared_limit, record.limited_leases = lease.limit, record.limited_leases + 1 end
  record.shared_until, record.dirty = math.max(record.shared_until, expiry), true
end

local function remove_shared(record, id, lease)
  redis.call('HDEL', record.key .. ':s', id)
  redis.call('ZREM', record.key .. ':x', id)

  record.held_permits = record.held_permits - lease.permits
  if lease.limit > 0 then record.limited_leases = record.limited_leases - 1 end
  if record.limited_leases == 0 then record.shared_limit = 0 end
  if record.held_permits == 0 then record.shared_until = 0 end
  record.dirty = true
end

-- No script runs when a lease expires, so operations call this before they rely on the totals. An
-- exclusive lease needs no removal, since its expiry is checked wherever it matters.
local function remove_expired(record)
  if record.held_permits == 0 then return end

  -- Resetting everything also repairs totals that no longer match the sets.
  if record.shared_until <= now_us then
    redis.call('DEL', record.key .. ':s', record.key .. ':x')
    record.held_permits, record.shared_limit, record.limited_leases, record.shared_until, record.dirty = 0, 0, 0, 0, true
    return
  end

  for _, id in ipairs(
    checked_read(record.key .. ':x', 'ZRANGEBYSCORE', record.key .. ':x', '-inf', now)
  ) do
    local lease = read_shared(record, id)
    if lease then remove_shared(record, id, lease) end
  end
end

-- The earliest expiry of a live lease, or nil if there is none.
local function next_expiry(record)
  if has_exclusive_lease(record) then return record.expiry end
  if record.held_permits == 0 then return nil end
  return tonumber(redis.call('ZRANGE', record.key .. ':x', 0, 0, 'WITHSCORES')[2]) or record.shared_until
end

-- Whether the request can hold the key together with the live leases.
local function is_compatible(record, request)
  if has_exclusive_lease(record) then return false end
  if record.held_permits == 0 then return true end
  if not request.permits then return false end
  if request.limit > 0 and record.shared_limit > 0 and request.limit ~= record.shared_limit then return false end

  local limit = math.max(request.limit, record.shared_limit)
  return limit == 0 or record.held_permits + request.permits <= limit
end

-- Returns a fencing token above every earlier one of these keys. Normally that is the time.
local function next_token(records, epoch_id)
  local token = now_us
  for _, record in ipairs(records) do
    token = math.max(token, record.last_token + 1)

    -- The key may have had a greater token in a record that is gone. Giving up an id recreates
    -- the record without a token. With epochs, a reclaim can also recreate it with an old token.
    if record.last_token == 0 or epoch_id ~= NO_EPOCH then
      cached_floor = tonumber(cached_floor or '') or read_floor()
      token = math.max(token, cached_floor + 1)
    end
  end
  return token
end

-- Stores a lease without any checks. `request` has `id`, `ttl`, `hold`, `holder` and `epoch_id`.
-- A shared request also has `permits` and `limit`, and a reclaimed one its original `granted`. The
-- minimum hold of one with `is_offer` does not outlast its TTL.
local function grant(record, request, token)
  local granted_at, expiry, hold = request.granted or now_us, now_us + request.ttl, request.hold
  if hold ~= '0' and hold ~= '{{HOLD_RELEASED}}' and not request.is_offer then
    expiry, hold = lasting_until({ granted = granted_at, expiry = expiry, hold = hold }, expiry)
  end
  record.last_token, record.epoch_id, record.dirty = token, request.epoch_id, true

  if not request.permits then
    if record.id ~= NO_ID and (record.expiry == 0 or record.hold == '{{HOLD_RELEASED}}') then
      remember_released(record, record.id)
    end
    record.id, record.expiry, record.granted, record.hold, record.holder =
      request.id, expiry, granted_at, hold, request.holder
    return
  end

  -- An expired exclusive lease must not revive if the clock steps back. Unless it was released,
  -- its id may still acquire again.
  if record.expiry > 0 then
    if record.hold == '{{HOLD_RELEASED}}' then remember_released(record, record.id) end
    record.id, record.expiry, record.hold, record.holder = NO_ID, 0, '0', ''
  end

  add_shared(record, request.id, {
    permits = request.permits,
    limit = request.limit,
    token = token,
    granted = granted_at,
    hold = hold,
    holder = request.holder,
  }, expiry)
end

-- Returns a copy of the lease with this id, exclusive or shared, if it still blocks the key.
local function find_lease(record, id)
  if has_exclusive_lease(record) then
    if record.id ~= id then return nil end
    return {
      expiry = record.expiry,
      granted = record.granted,
      token = record.last_token,
      hold = record.hold,
      limit = 0,
    }
  end

  if record.held_permits == 0 then return nil end
  local lease = read_shared(record, id)
  if lease then
    lease.expiry = tonumber(redis.call('ZSCORE', record.key .. ':x', id)) or record.shared_until
  end
  return lease
end

-- Called when a shared lease ends early, so that the record is not kept longer than needed.
local function update_shared_until(record)
  record.shared_until, record.dirty =
    tonumber(redis.call('ZRANGE', record.key .. ':x', -1, -1, 'WITHSCORES')[2]) or record.shared_until,
    true
end

-- Sets the `expiry` and `hold` of a lease that `find_lease` has returned.
local function update_lease(record, id, lease, expiry, hold)
  -- A late lease's token may be below the floor. The fast paths would trust that token, so the
  -- tombstone that turns them away must last as long as the lease.
  if record.tombstones_until > now_us and expiry > lease.expiry and has_tombstone(record, 'late ' .. id) then
    add_tombstones(record, { 'late ' .. id }, expiry)
  end

  if not lease.permits then
    record.expiry, record.hold, record.dirty = expiry, hold, true
    return
  end

  redis.call('ZADD', record.key .. ':x', string.format('%d', expiry), id)
  if expiry > record.shared_until then
    record.shared_until, record.dirty = expiry, true
  elseif expiry < lease.expiry then
    -- A release has shortened the lease to its minimum hold.
    update_shared_until(record)
  end

  if hold ~= lease.hold then
    lease.hold = hold
    write_shared(record, id, lease)
    if hold == '{{HOLD_RELEASED}}' then remember_released(record, id) end
  end
end

-- Makes a lease that was not released last for at least `ttl`. Returns how long it lasts.
local function renew_lease(record, id, lease, ttl)
  local expiry = math.max(own_expiry(lease), now_us + ttl)
  update_lease(record, id, lease, lasting_until(lease, expiry))
  return expiry - now_us
end

-- Whether only a minimum hold is left of the lease, and its id was released. An expired lease whose
-- id was not released can be granted again, since nobody else has had the key.
local function is_given_up(record, id, lease)
  return lease.hold == '{{HOLD_RELEASED}}' or (not is_held(lease) and has_tombstone(record, id))
end

-- Ends a live lease, whose id then counts as released.
local function end_lease(record, id, lease)
  if lease.permits then
    remove_shared(record, id, lease)
    if record.held_permits > 0 and lease.expiry >= record.shared_until then update_shared_until(record) end
    remember_released(record, id)
  else
    record.expiry, record.dirty = 0, true
  end
end

-- Appends a few holders to the reply, for the caller's diagnostics. They are preceded by the grant
-- time of the first.
local function append_holders(record, reply)
  local granted_index = #reply + 1
  local function append(lease)
    reply[granted_index] = reply[granted_index] or string.format('%d', lease.granted)
    reply[#reply + 1] = lease.holder
  end

  if has_exclusive_lease(record) then
    append(record)
  elseif record.held_permits > 0 then
    for _, id in ipairs(redis.call('ZRANGE', record.key .. ':x', 0, {{MAX_REPLY_HOLDERS}} - 1)) do
      local lease = read_shared(record, id)
      if lease then append(lease) end
    end
  end
  return reply
end
