-- Grants, finds, renews and ends the leases of a lock key, whether they are exclusive or shared. It
-- also picks their fencing tokens, and lists their holders for a reply.
--
-- An exclusive lease is stored in the key's record (see `record.lua`), and shared ones beside it
-- (see `shared.lua`), with their expiries in the sorted set `<record>:x`. Two tables describe them:
--
--   request  `id`, `ttl`, `hold`, `holder`, `epoch_id`, `permits`, `limit`
--   lease    `token`, `granted`, `expiry`, `hold`, `permits`, `limit`
--
-- `permits` is nil for an exclusive lease. `limit` is a semaphore's number of permits, or 0 for a
-- read lock. `hold` is the minimum hold: how long after its grant the lease blocks the key, even
-- if it is released. It is '0' for none, and HOLD_RELEASED after such a release (see `hold.lua`).
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   record.lua      now_us, NO_ID, NO_EPOCH, cached_floor, read_floor, has_exclusive_lease
--   tombstones.lua  remember_released, has_tombstone, has_marker, add_markers
--   hold.lua        own_expiry, is_held, lasting_until
--   shared.lua      read_shared, write_shared, add_shared, remove_shared, update_shared_until

-- The earliest expiry of a live lease, or nil if there is none.
local function next_expiry(record)
  if has_exclusive_lease(record) then return record.expiry end
  if record.held_permits == 0 then return nil end

  local first_entry = redis.call('ZRANGE', record.key .. ':x', 0, 0, 'WITHSCORES')
  return tonumber(first_entry[2]) or record.shared_until
end

-- Whether the request can hold the key together with the live leases.
local function is_compatible(record, request)
  if has_exclusive_lease(record) then return false end
  if record.held_permits == 0 then return true end

  -- The key has shared leases. The request must be shared too, and not name another limit.
  if not request.permits then return false end
  if request.limit > 0 and record.shared_limit > 0 and request.limit ~= record.shared_limit then
    return false
  end

  local limit = math.max(request.limit, record.shared_limit)
  return limit == 0 or record.held_permits + request.permits <= limit
end

-- Returns a fencing token above every earlier one of these keys. Normally that is the time.
local function next_token(records, epoch_id)
  local token = now_us
  for _, record in ipairs(records) do
    token = math.max(token, record.last_token + 1)

    -- A deleted record of this key may have had a greater token, which only the token floor
    -- remembers. That matters for a new record, and for one that may have got the old token of a
    -- lease that was restored after a data loss.
    local is_new_record, restores_leases = record.last_token == 0, epoch_id ~= NO_EPOCH
    if is_new_record or restores_leases then
      -- The cache may be empty, or have the text that `ensure_floor` in `epoch.lua` has read.
      cached_floor = tonumber(cached_floor or '') or read_floor()
      token = math.max(token, cached_floor + 1)
    end
  end
  return token
end

-- Stores a lease without any checks. The request may have two more fields:
--
--   granted   the original grant time, if the lease is reclaimed after a data loss
--   is_offer  the waiter has yet to accept the lease, so its minimum hold must not prolong it
local function grant(record, request, token)
  local granted_at, expiry, hold = request.granted or now_us, now_us + request.ttl, request.hold
  local has_min_hold = hold ~= '0' and hold ~= '{{HOLD_RELEASED}}'
  if has_min_hold and not request.is_offer then
    expiry, hold = lasting_until({ granted = granted_at, expiry = expiry, hold = hold }, expiry)
  end
  record.last_token, record.epoch_id, record.dirty = token, request.epoch_id, true

  -- An exclusive lease replaces the previous one in the record.
  local is_exclusive = not request.permits
  if is_exclusive then
    -- A release has either zeroed the expiry, or left the minimum hold.
    local previous_was_released =
      record.id ~= NO_ID and (record.expiry == 0 or record.hold == '{{HOLD_RELEASED}}')
    if previous_was_released then remember_released(record, record.id) end

    record.id, record.expiry, record.granted, record.hold, record.holder =
      request.id, expiry, granted_at, hold, request.holder
    return
  end

  -- The lease is shared. Erase an expired exclusive one, which would be live again if the clock
  -- stepped back. Its id is remembered only if it was released.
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

-- Sets the `expiry` and `hold` of a lease that `find_lease` has returned.
local function update_lease(record, id, lease, expiry, hold)
  -- A lease that was restored late after a data loss has the marker `late <id>` (see `late.lua`),
  -- which must last as long as the lease. The marker also keeps the fast paths away from this
  -- record: they don't read the token floor, and this lease's token may be below it.
  local is_prolonged = expiry > lease.expiry
  if record.tombstones_until > now_us and is_prolonged and has_marker(record, 'late ' .. id) then
    add_markers(record, { 'late ' .. id }, expiry)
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

-- Whether the holder has released this lease, so that only its minimum hold blocks the key. That is
-- normally marked by HOLD_RELEASED. If the lease had already expired, the release left a tombstone.
local function is_released_in_hold(record, id, lease)
  return lease.hold == '{{HOLD_RELEASED}}' or (not is_held(lease) and has_tombstone(record, id))
end

-- Ends a live lease, whose id then counts as released.
local function end_lease(record, id, lease)
  if lease.permits then
    remove_shared(record, id, lease)
    if record.held_permits > 0 and lease.expiry >= record.shared_until then
      update_shared_until(record)
    end
    remember_released(record, id)
  else
    record.expiry, record.dirty = 0, true
  end
end

-- Appends to the reply, for the caller's diagnostics: the grant time of the first lease, and then
-- the holders of a few leases.
local function append_holders(record, reply)
  if has_exclusive_lease(record) then
    reply[#reply + 1], reply[#reply + 2] = string.format('%d', record.granted), record.holder
  elseif record.held_permits > 0 then
    local is_first = true
    for _, id in ipairs(redis.call('ZRANGE', record.key .. ':x', 0, {{MAX_REPLY_HOLDERS}} - 1)) do
      local lease = read_shared(record, id)
      if lease then
        if is_first then reply[#reply + 1] = string.format('%d', lease.granted) end
        reply[#reply + 1], is_first = lease.holder, false
      end
    end
  end
  return reply
end
