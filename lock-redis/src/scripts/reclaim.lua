-- Reclaims leases: stores them and their releases again after a restart, failover or flush, which
-- has begun a new epoch. The server may have lost any of them, so it may also still have leases
-- that were released long ago. `restore.lua` handles the leases, and this file the releases.
-- If a process returns too late, it counts as absent, and others reclaim its leases for it.
--
-- Keys:
--   i       the record of lease i (see `record.lua`)
-- Arguments:
--   3i - 2  its claim: `<id> <minimum hold> - <holder>`
--   3i - 1  `<token> <remaining time> <age> <state> <usage>`, where the state is one of
--             STATE_HELD       it has a holder
--             STATE_ON_HOLD    it was released, but its minimum hold still blocks the key
--             STATE_RELEASING  its release has no response yet
--             STATE_RELEASED   its release has a response
--           and the usage says when the holder last relied on it: USED_EARLIER if before this epoch
--   3i      its mode: `x` for exclusive, or `s<permits>.<limit>`
--   then three more, which `late.lua` and `restore.lua` read:
--           when the epoch started
--           1 if the epoch is known to be open, so that it grants new leases
--           the epoch id
-- Reply: {now, outcomes...}, with one of these for each lease:
--   RECLAIM_DONE
--   RECLAIM_LATE  it is restored, but its key may have had another holder in the meantime
--   RECLAIM_LOST  it has ended, or a newer lease has the key
--   an error message
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua       now
--   record.lua      now_us, load_record, save_record, has_exclusive_lease
--   tombstones.lua  was_released, add_tombstones
--   shared.lua      remove_expired_shared
--   lease.lua       find_lease, end_lease
--   queue.lua       find_waiter, dequeue
--   late.lua        epoch_start, may_have_been_absent
--   restore.lua     epoch_id, has_lease_from_epoch, earlier_outcome, remove_shared_if,
--                   restore_lease

-- Whether the key has live leases, and all are from earlier epochs. The record's epoch id is no
-- proof either way: an acquire updates it even without a grant, and an epoch gets a new id when
-- the first replica connects. So the token, which is a time, is checked too.
local function has_only_old_leases(record)
  local may_predate_epoch = record.epoch_id ~= epoch_id or record.last_token < epoch_start
  local has_lease = has_exclusive_lease(record) or record.held_permits > 0
  return may_predate_epoch and has_lease and not has_lease_from_epoch(record)
end

-- Ends the shared leases from before this token and this epoch. Newer ones stay.
local function end_older_shared(record, token)
  remove_shared_if(record, function(lease) return lease.token < math.min(token, epoch_start) end)
end

local function expire_older_exclusive(record, token)
  if has_exclusive_lease(record) and record.last_token < token then
    record.expiry, record.dirty = now_us, true
  end
end

-- Replays both the grant and the release, so that a release that is still being retried finds its
-- id released. The grant displaces an older exclusive lease.
local function replay_release(record, request, token)
  local outcome = restore_lease(record, request, token)
  if outcome ~= {{RECLAIM_LOST}} then
    end_lease(record, request.id, find_lease(record, request.id))
  elseif was_released(record, request.id) then
    -- An earlier attempt has succeeded.
    outcome = earlier_outcome(record, request)
  end
  return outcome
end

-- Repeats a release that the server may have lost. Clients remember only the latest exclusive
-- release of a key, so such a release also ends the older leases that it must have followed.
local function restore_release(record, request, token)
  local is_exclusive = not request.permits
  local follows_stored_leases = is_exclusive and has_only_old_leases(record)
  if is_exclusive and record.held_permits > 0 then end_older_shared(record, token) end

  -- There is nothing to replay if the release has had its response, and no lease is left to end.
  local has_response = request.state == '{{STATE_RELEASED}}'
  if has_response and not follows_stored_leases and not find_lease(record, request.id) then
    -- Keep other processes from restoring the lease on the caller's behalf.
    if may_have_been_absent then add_tombstones(record, { request.id }) end
    return {{RECLAIM_DONE}}
  end

  local outcome = replay_release(record, request, token)
  -- If a tombstone has prevented the replay, the older lease is still there.
  if follows_stored_leases then expire_older_exclusive(record, token) end
  return outcome
end

-- Returns lease i as a `request` (see `restore.lua`), and its token.
local function parse_request(i)
  local token, remaining, age, state, usage =
    string.match(ARGV[3 * i - 1], '^(%d+) (%d+) (%d+) ({{any_state}}) ({{any_usage}})$')
  local request = {
    ttl = math.max(tonumber(remaining), 1),
    is_expired = tonumber(remaining) <= 1,
    granted = now_us - age,
    state = state,
    usage = usage,
    can_be_late = usage ~= '{{USED_EARLIER}}',
  }
  request.id, request.hold, request.holder = string.match(ARGV[3 * i - 2], '^(%x+) (%d+) %- (.*)$')
  local permits, limit = string.match(ARGV[3 * i], '^s(%d+)%.(%d+)$')
  request.permits, request.limit = tonumber(permits), tonumber(limit)
  if state == '{{STATE_ON_HOLD}}' then request.hold = '{{HOLD_RELEASED}}' end
  return request, tonumber(token)
end

local function reclaim(i)
  local request, token = parse_request(i)
  local record = load_record(KEYS[i])
  remove_expired_shared(record)

  -- If the server has lost the grant, the id may still be queued, and would be granted again.
  local stale_waiter = find_waiter(record, request.id)
  if stale_waiter then dequeue(record, stale_waiter) end

  local outcome
  if request.state == '{{STATE_RELEASED}}' or request.state == '{{STATE_RELEASING}}' then
    outcome = restore_release(record, request, token)
  else
    outcome = restore_lease(record, request, token)
  end

  if record.dirty then save_record(record) end
  return outcome
end

-- An error on one key must not stop the other reclaims. A Redis error may be a table.
local reply = { now }
for i = 1, #KEYS do
  local ok, outcome = pcall(reclaim, i)
  if not ok and type(outcome) == 'table' then outcome = outcome.err end
  reply[#reply + 1] = outcome
end
return reply
