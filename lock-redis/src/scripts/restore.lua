-- Restores one lease for `reclaim.lua`, with `restore_lease`, after the server may have lost data.
-- It decides which lease wins if the key's record has others.
--
-- The server may have lost releases too, so a stored lease may have ended long ago. Tokens give the
-- order: a lease with a lower token that conflicts with this one must have ended before it. If
-- the record lacks this lease, the first of these cases decides:
--
--   it has ended or was revoked                                   it is lost
--   it is shared, and may be held beside the stored ones          it is added (`can_coexist`)
--   the key has a greater token, or a live lease from this epoch  it is lost
--   otherwise                                                     it replaces the stored leases
--
-- `request` is the lease as `grant` in `lease.lua` takes it, with `permits` only if it is shared.
-- Its `hold` is HOLD_RELEASED if only its minimum hold is left. These fields matter too:
--
--   can_be_late  whether its holder has relied on it since the data loss. If the key may have had
--                another holder meanwhile, the lease is late, and gets the marker `late <id>`.
--   is_expired   whether it has no time left
--   usage        when its holder has last relied on it, which only `is_late` reads
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   record.lua      now_us, read_floor, has_exclusive_lease
--   tombstones.lua  has_tombstone, is_retired, has_marker, add_markers
--   shared.lua      read_shared, remove_shared, update_shared_until
--   lease.lua       is_compatible, grant, find_lease, update_lease, renew_lease
--   late.lua        epoch_start, is_late
--   narrow.lua      narrow_lease

-- The script's last argument identifies the epoch, which began with the data loss.
local epoch_id = ARGV[#ARGV]

-- Whether a lease that this epoch has granted is live. A reclaim must not displace it even with a
-- greater token, which an old primary may have issued after the failover.
local function has_lease_from_epoch(record)
  -- A random epoch id that is stored on the server is also in its snapshots, so it proves nothing.
  if {{stored_epoch_id}} then return false end

  -- Only the id's first half, which names the server process, stays the same throughout an epoch.
  local is_from_this_server = string.sub(record.epoch_id, 1, {{EPOCH_HALF_LEN}})
    == string.sub(epoch_id, 1, {{EPOCH_HALF_LEN}})
  local has_lease = has_exclusive_lease(record) or record.held_permits > 0
  -- Tokens are times, so one from `epoch_start` on was granted in this epoch.
  return is_from_this_server and record.last_token >= epoch_start and has_lease
end

-- Whether a shared request and the stored leases have different semaphore limits. 0 means none.
local function limits_differ(record, request)
  return request.limit > 0 and record.shared_limit > 0 and request.limit ~= record.shared_limit
end

-- Whether the request is shared, and can be restored alongside the stored shared leases.
local function can_coexist(record, request, token)
  if not request.permits or has_exclusive_lease(record) then return false end
  if is_compatible(record, request) then return true end

  -- The request exceeds the limit, but some stored leases may have been released in lost writes. So
  -- it is still restored, unless its limit differs, or this epoch has granted permits since. Such a
  -- grant shows in a greater token under the current epoch id, or in a lease from this epoch.
  local has_greater_token_here = record.epoch_id == epoch_id and record.last_token > token
  return not limits_differ(record, request)
    and not has_greater_token_here and not has_lease_from_epoch(record)
end

-- Whether the server has lost a downgrade of this lease.
local function is_narrower(request, lease)
  if lease.permits then return request.permits and request.permits < lease.permits end
  -- The stored lease is exclusive, and the request is for a read lock.
  return request.permits == 1 and request.limit == 0
end

-- The outcome for a lease that is already stored, perhaps by a late reclaim.
local function earlier_outcome(record, request)
  local was_late = request.can_be_late and has_marker(record, 'late ' .. request.id)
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
  if request.permits and limits_differ(record, request) and not has_lease_from_epoch(record) then
    remove_shared_if(record, function(lease) return lease.limit > 0 and lease.token <= token end)
  end
end

-- Whether a lease or request was released, so that only its minimum hold is left.
local function is_only_hold(lease)
  return lease.hold == '{{HOLD_RELEASED}}'
end

-- The server has the lease, but may have lost an extension, a downgrade or a release.
local function update_stored_lease(record, request, token, lease)
  -- The server has seen a release that the caller does not know of.
  if is_only_hold(lease) and not is_only_hold(request) then return {{RECLAIM_LOST}} end

  if is_only_hold(request) then
    update_lease(record, request.id, lease, now_us + request.ttl, request.hold)
  else
    renew_lease(record, request.id, lease, request.ttl)
  end

  -- A lock on several servers (a quorum) may have got a greater token from another one.
  if not lease.permits then record.last_token = math.max(record.last_token, token) end
  if is_narrower(request, lease) then
    narrow_lease(record, request.id, find_lease(record, request.id), request.permits)
  end
  record.dirty = true

  -- Another process may have reclaimed it late. That did no harm if the holder's work had ended
  -- before the data loss, so the marker is removed.
  if not request.can_be_late and record.tombstones_until > now_us then
    redis.call('ZREM', record.key .. ':t', 'late ' .. request.id)
  end
  return earlier_outcome(record, request)
end

local function remove_all_shared(record)
  -- These are the two Redis keys of `shared.lua`.
  redis.call('DEL', record.key .. ':s', record.key .. ':x')
  record.held_permits, record.shared_limit, record.limited_leases, record.shared_until = 0, 0, 0, 0
end

-- Unlike a new grant, this leaves the record its epoch id and its greatest token.
local function store_with_old_token(record, request, token)
  local greatest_token = math.max(record.last_token, token)
  request.epoch_id = record.epoch_id
  -- `release_fast.lua` takes a token that equals its grant time for a fresh one, and then does not
  -- read the floor. This token is old, so the two must differ.
  if request.granted == token then request.granted = token - 1 end
  grant(record, request, token)
  record.last_token = greatest_token
end

-- The marker informs a holder that misses this reply. It lasts as long as the lease blocks the key,
-- or for the default time if the lease has expired.
local function mark_late(record, request)
  local expiry
  if not request.is_expired then expiry = find_lease(record, request.id).expiry end
  add_markers(record, { 'late ' .. request.id }, expiry)
end

-- Stores a lease that the server lacks, unless it has ended or was superseded.
local function store_missing_lease(record, request, token)
  -- The minimum hold of a released lease is restored even if its id counts as released here. The
  -- release may have reached a flushed server before this call, and found nothing to hold.
  local has_ended = (not is_only_hold(request) and is_retired(record, request.id))
    or has_tombstone(record, 'revoked ' .. request.id)
  if has_ended then return {{RECLAIM_LOST}} end

  remove_permits_of_old_limit(record, request, token)
  local coexists = can_coexist(record, request, token)
  local is_superseded =
    not coexists and (record.last_token > token or has_lease_from_epoch(record))
  if is_superseded then return {{RECLAIM_LOST}} end

  -- A grant in this epoch shows in the record's token, or if that record is gone, in the token
  -- floor. A late lease is still stored, since its holder is still working.
  local late = request.can_be_late
    and is_late(math.max(record.last_token, read_floor()), token, request.usage)

  -- Older leases that conflict with this one must have ended before it was granted.
  if not coexists and record.held_permits > 0 then remove_all_shared(record) end
  store_with_old_token(record, request, token)
  if late then mark_late(record, request) end
  return late and {{RECLAIM_LATE}} or {{RECLAIM_DONE}}
end

local function restore_lease(record, request, token)
  local lease = find_lease(record, request.id)
  if lease then return update_stored_lease(record, request, token, lease) end
  return store_missing_lease(record, request, token)
end
