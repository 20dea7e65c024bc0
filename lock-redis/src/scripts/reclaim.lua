-- Stores leases and releases again after a restart, failover or flush. The server may have lost
-- any of them, so it may also still have leases that have long been released.
--
-- Keys:
--   i       the record of lease i
-- Arguments:
--   3i - 2  its claim (see `acquire.lua`)
--   3i - 1  `<token> <remaining time> <age> <state> <usage>`, with a STATE_ and a USED_ constant
--   3i      its mode
--   then three more:
--           when the epoch started
--           1 if the epoch is known to be open
--           the epoch id
-- Reply: {now, outcomes...}, with one of these for each lease:
--   RECLAIM_DONE
--   RECLAIM_LATE
--   RECLAIM_LOST
--   an error message
--
-- Each lease is parsed into a `request`, as `grant` takes it (see `lease.lua`). Its field `usage` is
-- the USED_ constant, or false if the holder's work ended before this epoch. Such a lease can't be
-- late.
--
-- These parts precede this one:
--   `late.lua`    `epoch_start`, `was_absent`, and `is_late`, which tells whether a key may have
--                 had another holder
--   `record.lua`  loads and saves a record, and reads its tombstones and the floor
--   `lease.lua`   finds, grants, updates and ends a lease; `narrow.lua` downgrades one
--   `queue.lua`   finds and removes a waiter

local epoch_id = ARGV[#ARGV]

-- Whether a lease that this epoch has granted is live. A reclaim must not displace it even with a
-- greater token, which an old primary may have issued after the failover.
local function has_new_lease(record)
  -- A stored epoch id can't tell such a lease from one in a snapshot.
  return not {{stored_epoch_id}}
    -- The second half of the id changes within an epoch when the first replica connects.
    and string.sub(record.epoch_id, 1, {{EPOCH_HALF_LEN}})
      == string.sub(epoch_id, 1, {{EPOCH_HALF_LEN}})
    and record.last_token >= epoch_start
    and (has_exclusive_lease(record) or record.held_permits > 0)
end

-- Whether a shared lease can be restored alongside the stored ones. Some of those may have been
-- released, so it may even exceed the limit, unless this epoch has given its permits away.
local function can_coexist(record, request, token)
  if not request.permits or has_exclusive_lease(record) then return false end

  local limits_agree = request.limit == 0 or record.shared_limit == 0 or request.limit == record.shared_limit
  return is_compatible(record, request) or (limits_agree
    and (record.epoch_id ~= epoch_id or record.last_token <= token) and not has_new_lease(record))
end

-- Whether the server has lost a downgrade of this lease.
local function is_narrower(request, lease)
  if lease.permits then return request.permits and request.permits < lease.permits end
  return request.permits == 1 and request.limit == 0
end

-- The outcome for a lease that is already stored, perhaps by a late reclaim.
local function earlier_outcome(record, request)
  local was_late = request.usage and has_tombstone(record, 'late ' .. request.id)
  return was_late and {{RECLAIM_LATE}} or {{RECLAIM_DONE}}
end

local function remove_shared_if(record, is_obsolete)
  for _, id in ipairs(redis.call('ZRANGE', record.key .. ':x', 0, -1)) do
    local lease = read_shared(record, id)
    if lease and is_obsolete(lease) then remove_shared(record, id, lease) end
  end
  if record.held_permits > 0 then update_shared_until(record) end
end

-- Two limits are never in use at once, so older permits with another limit must have ended before
-- this lease was granted. Read locks have no limit, and may still be held.
local function remove_permits_of_old_limit(record, request, token)
  local limits_differ =
    request.permits and request.limit > 0 and record.shared_limit > 0 and request.limit ~= record.shared_limit
  if limits_differ and not has_new_lease(record) then
    remove_shared_if(record, function(lease) return lease.limit > 0 and lease.token <= token end)
  end
end

-- The server has the lease, but may have lost an extension, a downgrade or a release.
local function update_stored_lease(record, request, token, lease)
  if lease.hold == '{{HOLD_RELEASED}}' and request.hold ~= '{{HOLD_RELEASED}}' then
    return {{RECLAIM_LOST}}
  end

  if request.hold == '{{HOLD_RELEASED}}' then
    update_lease(record, request.id, lease, now_us + request.ttl, request.hold)
  else
    renew_lease(record, request.id, lease, request.ttl)
  end

  -- In a quorum, the token may be a greater one from another server.
  if not lease.permits then record.last_token = math.max(record.last_token, token) end
  if is_narrower(request, lease) then
    narrow_lease(record, request.id, find_lease(record, request.id), request.permits)
  end
  record.dirty = true

  -- Another process may have reclaimed it late. That did no harm if the work had already ended.
  if not request.usage and record.tombstones_until > now_us then
    redis.call('ZREM', record.key .. ':t', 'late ' .. request.id)
  end
  return earlier_outcome(record, request)
end

-- Stores a lease that the server lacks, unless it has ended or was superseded.
local function store_missing_lease(record, request, token)
  -- A minimum hold ignores its own tombstone, since the release may have reached a flushed server
  -- before this call.
  local has_ended = request.hold ~= '{{HOLD_RELEASED}}' and is_retired(record, request.id)
    or has_tombstone(record, 'revoked ' .. request.id)
  if not has_ended then remove_permits_of_old_limit(record, request, token) end
  local coexists = can_coexist(record, request, token)
  if has_ended or (not coexists and (record.last_token > token or has_new_lease(record))) then
    return {{RECLAIM_LOST}}
  end

  -- Any grant in this epoch shows in the record or in the floor. A late lease is still stored,
  -- since its holder is still working.
  local late = request.usage and is_late(math.max(record.last_token, read_floor()), token, request.usage)

  -- Older leases that conflict with this one must have ended before it was granted.
  if not coexists and record.held_permits > 0 then
    redis.call('DEL', record.key .. ':s', record.key .. ':x')
    record.held_permits, record.shared_limit, record.limited_leases, record.shared_until = 0, 0, 0, 0
  end

  -- This is not a new grant, so the record keeps its epoch id and its greatest token.
  local last_token = math.max(record.last_token, token)
  request.epoch_id = record.epoch_id
  -- `release_fast.lua` trusts a token that equals its grant time. This one may be below the floor.
  if request.granted == token then request.granted = token - 1 end
  grant(record, request, token)
  record.last_token = last_token

  -- The tombstone informs a holder that misses this reply. It lasts as long as the lease blocks the
  -- key, or for the tombstone TTL if the lease is being released.
  if late then
    add_tombstones(record, { 'late ' .. request.id },
      request.ttl > 1 and find_lease(record, request.id).expiry)
  end
  return late and {{RECLAIM_LATE}} or {{RECLAIM_DONE}}
end

local function restore_lease(record, request, token)
  local lease = find_lease(record, request.id)
  if lease then return update_stored_lease(record, request, token, lease) end
  return store_missing_lease(record, request, token)
end

-- Repeats a release that the server may have lost. That ends the lease itself, and the older leases
-- that an exclusive one must have followed.
local function restore_release(record, request, token, is_acknowledged)
  -- Clients remember only the latest exclusive release of a key, so it also ends older leases from
  -- earlier epochs. Their tokens identify those, since any acquire updates the record's epoch id.
  local ends_older_leases = not request.permits
    and (record.epoch_id ~= epoch_id or record.last_token < epoch_start)
    and (has_exclusive_lease(record) or record.held_permits > 0)
    and not has_new_lease(record)

  -- Newer shared leases may be stored alongside the old ones, and must stay.
  if not request.permits and record.held_permits > 0 then
    remove_shared_if(record, function(lease) return lease.token < math.min(token, epoch_start) end)
  end

  -- Nobody is waiting for a response, and there is nothing to end.
  if is_acknowledged and not ends_older_leases and not find_lease(record, request.id) then
    if was_absent then add_tombstones(record, { request.id }) end
    return {{RECLAIM_DONE}}
  end

  -- Replay both the grant and the release, so that a release that is still being retried finds
  -- its id released.
  local outcome = restore_lease(record, request, token)
  if outcome ~= {{RECLAIM_LOST}} then
    end_lease(record, request.id, find_lease(record, request.id))
  elseif was_released(record, request.id) then
    -- An earlier attempt has succeeded.
    outcome = earlier_outcome(record, request)
  end

  -- If a tombstone has prevented the replay, the older lease is still there.
  if ends_older_leases and has_exclusive_lease(record) and record.last_token < token then
    record.expiry, record.dirty = now_us, true
  end
  return outcome
end

local function reclaim(i)
  local token, remaining, age, state, usage =
    string.match(ARGV[3 * i - 1], '^(%d+) (%d+) (%d+) ({{any_state}}) ({{any_usage}})$')
  local request = {
    ttl = math.max(tonumber(remaining), 1),
    granted = now_us - age,
    usage = usage ~= '{{USED_EARLIER}}' and usage,
  }
  request.id, request.hold, request.holder = string.match(ARGV[3 * i - 2], '^(%x+) (%d+) %- (.*)$')
  local permits, limit = string.match(ARGV[3 * i], '^s(%d+)%.(%d+)$')
  request.permits, request.limit = tonumber(permits), tonumber(limit)
  if state == '{{STATE_ON_HOLD}}' then request.hold = '{{HOLD_RELEASED}}' end

  local record = load_record(KEYS[i])
  remove_expired(record)

  -- If the server has lost the grant, the id may still be queued, and would be granted again.
  local stale_waiter = find_waiter(record, request.id)
  if stale_waiter then dequeue(record, stale_waiter) end

  local outcome = (state == '{{STATE_RELEASED}}' or state == '{{STATE_RELEASING}}')
    and restore_release(record, request, tonumber(token), state == '{{STATE_RELEASED}}')
    or restore_lease(record, request, tonumber(token))
  if record.dirty then save_record(record) end
  return outcome
end

-- An error on one key must not keep the other leases from being reclaimed.
local reply = { now }
for i = 1, #KEYS do
  local ok, outcome = pcall(reclaim, i)
  if not ok and type(outcome) == 'table' then outcome = outcome.err end
  reply[#reply + 1] = outcome
end
return reply
