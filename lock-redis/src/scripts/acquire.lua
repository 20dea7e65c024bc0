-- Acquires one lease on all of the keys or on none, or joins the queue of a single key.
--
-- The numbered steps run in order, and the first one that can decide the request replies.
--
-- Keys: the records of the lock keys (see `record.lua`)
-- Arguments (`group.lua` passes only the first four):
--   1  the claim: `<id> <minimum hold> - <holder>`
--   2  the TTL
--   3  the start of a new record: `lh1 - <epoch id>`
--   4  one of:
--        empty                     try once
--        `<ticket TTL> <channel>`  wait. The ticket keeps the waiter queued for that long, and its
--                                  process subscribes to the channel.
--        `0 <channel>`             a waiter's last call, at its deadline. It takes a lease that was
--                                  granted meanwhile, or else leaves the queue. `group.lua`
--                                  never gets such a call.
--   5  the mode: `x` for exclusive, or `s<permits>.<limit>`, where a read lock has the limit 0
--   6  a time if the server is in quarantine: it grants nothing after a data loss (see `epoch.lua`)
--   7  optional: the TTL of one ticket for all waiters of this process
-- Replies:
--   {ACQUIRE_GRANTED, now, token, TTL}
--   {ACQUIRE_HELD, now, reason, retry after, granted, holders...}
--   {ACQUIRE_QUEUED or ACQUIRE_STILL_QUEUED, now, waiters ahead, reason and the rest as above}
--   {ACQUIRE_ID_REUSED}  the id can't be granted: it has ended, or belongs to another request
--   {ACQUIRE_LIMIT_MISMATCH, the limit in use}
--   {ACQUIRE_WRONG_EPOCH}
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua       now
--   record.lua      now_us, load_record, save_record
--   tombstones.lua  is_retired, add_tombstones
--   shared.lua      remove_expired_shared
--   lease.lua       next_expiry, is_compatible, next_token, grant, find_lease, renew_lease,
--                   is_released_in_hold, append_holders
--   queue.lua       has_live_ticket, find_waiter, dequeue, renew_ticket, enqueue,
--                   refresh_waiter_limit
--   handoff.lua     serve_waiters
--   epoch.lua       grant_blocker, ensure_floor, enter_epoch

local request = { ttl = tonumber(ARGV[2]), epoch_id = string.sub(ARGV[3], {{first epoch}}) }
request.id, request.hold, request.holder = string.match(ARGV[1], '^(%x+) (%d+) %- (.*)$')
local permits, limit = string.match(ARGV[5] or '{{MODE_EXCLUSIVE}}', '^s(%d+)%.(%d+)$')
request.permits, request.limit = tonumber(permits), tonumber(limit)
local ticket_ttl, channel = string.match(ARGV[4], '^(%d+) (%S+)$')
local may_wait, is_last_call = ticket_ttl ~= nil, ticket_ttl == '0'
local quarantine = ARGV[6] or ''

-- Load all records first, so that another application's value fails the script before it writes.
local records = {}
for i, key in ipairs(KEYS) do records[i] = load_record(key) end
for _, record in ipairs(records) do remove_expired_shared(record) end

-- Renew the ticket of the whole process. It is stored under the process's channel in the set of
-- tombstones (ended ids), since that is the record's set of expiring members.
if ARGV[7] then add_tombstones(records[1], { channel }, now_us + ARGV[7]) end

local function save_and_reply(reply)
  for _, record in ipairs(records) do
    if record.dirty then save_record(record) end
  end
  return reply
end

local function has_same_mode(other)
  return other.permits == request.permits and other.limit == (request.limit or 0)
end

local function reply_granted(token, ttl)
  return save_and_reply({ {{ACQUIRE_GRANTED}}, now, string.format('%d', token), ttl })
end

-- Completes the reply with the reason, the time until a retry may succeed, and the holders.
local function reply_contended(record, reply, waiters_ahead)
  local expiry = next_expiry(record)
  reply[#reply + 1] = waiters_ahead > 0 and {{REASON_QUEUE}} or {{REASON_LEASE}}
  reply[#reply + 1] = expiry and expiry - now_us or ''
  return save_and_reply(append_holders(record, reply))
end

-- 1. The id may hold the lease already. The client retries after a lost reply, and to extend the
-- short lease that a waiter is offered (see `handoff.lua`). A retry finds the same mode and token
-- on every key. Anything else is a reused id.
local keys_held = 0
local existing_lease, released_record = nil, nil
for _, record in ipairs(records) do
  local lease = find_lease(record, request.id)
  if lease then
    local has_other_token = existing_lease and existing_lease.token ~= lease.token
    if has_other_token or not has_same_mode(lease) then
      return save_and_reply({ {{ACQUIRE_ID_REUSED}} })
    end

    keys_held, existing_lease = keys_held + 1, lease
    if is_released_in_hold(record, request.id, lease) then
      released_record = released_record or record
    end
  elseif is_retired(record, request.id) then
    return save_and_reply({ {{ACQUIRE_ID_REUSED}} })
  end
end

if keys_held == #records then
  -- The lease was released, and only its minimum hold blocks the key. The id can't be granted
  -- again, so waiting would be pointless. A single attempt just finds the key held.
  if released_record then
    if may_wait then return save_and_reply({ {{ACQUIRE_ID_REUSED}} }) end
    return reply_contended(released_record, { {{ACQUIRE_HELD}}, now }, released_record.waiter_count)
  end

  -- A retry extends the lease, which is unsafe during a quarantine: an old primary may still be
  -- serving, and would grant the key at the old expiry.
  if tonumber(quarantine) then
    local retry_after = math.max(quarantine - now_us, {{MIN_RETRY_DELAY}})
    return save_and_reply({ {{ACQUIRE_HELD}}, now, {{REASON_QUARANTINE}}, retry_after })
  end

  local shortest_ttl = math.huge
  for _, record in ipairs(records) do
    local ttl = renew_lease(record, request.id, find_lease(record, request.id), request.ttl)
    shortest_ttl, record.dirty = math.min(shortest_ttl, ttl), true
  end
  return reply_granted(existing_lease.token, shortest_ttl)
elseif keys_held > 0 then
  return save_and_reply({ {{ACQUIRE_ID_REUSED}} })
end

-- 2. All holders and waiters of a semaphore must agree on its limit. This returns the limit in use,
-- if the request has another one.
local function conflicting_limit(record)
  if not request.permits or request.limit == 0 then return nil end

  if record.limited_leases > 0 and record.shared_limit ~= request.limit then
    return record.shared_limit
  end
  local waiters_have_limit = record.waiter_count > 0 and record.limited_waiters > 0
  if waiters_have_limit and record.waiter_limit ~= request.limit then
    return record.waiter_limit
  end
end

for _, record in ipairs(records) do
  -- If only waiters disagree, they may have expired.
  if conflicting_limit(record) and record.limited_leases == 0 then refresh_waiter_limit(record) end
  if conflicting_limit(record) then
    return save_and_reply({ {{ACQUIRE_LIMIT_MISMATCH}}, conflicting_limit(record) })
  end
end

-- 3. After a data loss, a key may only look free, so nothing is granted or queued until the new
-- epoch opens. If nothing blocks the grant but the token floor is missing, the server was flushed.
local blocker, quarantine_end = grant_blocker(records, request.epoch_id, quarantine)
if blocker == 'wrong epoch' or (not blocker and not ensure_floor(request.epoch_id)) then
  return save_and_reply({ {{ACQUIRE_WRONG_EPOCH}} })
end
if blocker == 'quarantine' then
  -- If a key has a conflicting holder, that is the more useful reason to report.
  for _, record in ipairs(records) do
    if not is_compatible(record, request) then
      return reply_contended(record, { {{ACQUIRE_HELD}}, now }, 0)
    end
  end
  return save_and_reply({ {{ACQUIRE_HELD}}, now, {{REASON_QUARANTINE}}, quarantine_end - now_us })
end
for _, record in ipairs(records) do enter_epoch(record, request.epoch_id) end

-- 4. A last call that has found no lease leaves the queue. Its id ends, and the reply says so.
local first_record = records[1]
if is_last_call then
  local waiter = find_waiter(first_record, request.id)
  if waiter then
    dequeue(first_record, waiter)
    serve_waiters(first_record, request.epoch_id, channel)
  end
  add_tombstones(first_record, { request.id })
  return save_and_reply({ {{ACQUIRE_ID_REUSED}} })
end

-- 5. A request that is already queued keeps its position. Only requests for one key are queued.
local position = nil
for _, record in ipairs(records) do
  local waiter = find_waiter(record, request.id)
  if waiter then
    if #records > 1 or not has_same_mode(waiter) then
      return save_and_reply({ {{ACQUIRE_ID_REUSED}} })
    end

    -- A single attempt renews no ticket, so it keeps the position only if the old one is live.
    if may_wait then renew_ticket(record, waiter, ticket_ttl) end
    if may_wait or has_live_ticket(record, waiter) then
      position = waiter.position
    else
      dequeue(record, waiter)
    end
  end
end

-- 6. A lease may have expired since the last script ran, so serve the queue, which may include this
-- request.
local was_queued = position ~= nil
for _, record in ipairs(records) do
  if record.waiter_count > 0 then
    local token, ttl = serve_waiters(record, request.epoch_id, channel, was_queued and request.id)
    if token then return reply_granted(token, ttl) end
  end
end

-- 7. Grant a new request, or queue it. It must not overtake a waiter, even if it is compatible with
-- the holders.
if not was_queued then
  local contended_record = nil
  for _, record in ipairs(records) do
    if record.waiter_count > 0 or not is_compatible(record, request) then
      contended_record = record
      break
    end
  end

  if not contended_record then
    local token = next_token(records, request.epoch_id)
    for _, record in ipairs(records) do grant(record, request, token) end
    return reply_granted(token, request.ttl)
  end

  if not may_wait then
    local waiters_ahead = contended_record.waiter_count
    return reply_contended(contended_record, { {{ACQUIRE_HELD}}, now }, waiters_ahead)
  end
  position = enqueue(first_record, request, ticket_ttl, channel)

  -- All waiters ahead may be unreachable, and then this request is next.
  if is_compatible(first_record, request) then
    local token = serve_waiters(first_record, request.epoch_id, channel, request.id)
    if token then return reply_granted(token, request.ttl) end
  end
end

-- 8. The request stays queued. The count is an upper bound, since the queue may have holes.
local waiters_ahead = math.min(position - first_record.head, first_record.waiter_count - 1)
if not may_wait then
  return reply_contended(first_record, { {{ACQUIRE_HELD}}, now }, waiters_ahead)
end
local outcome = was_queued and {{ACQUIRE_STILL_QUEUED}} or {{ACQUIRE_QUEUED}}
return reply_contended(first_record, { outcome, now, waiters_ahead }, waiters_ahead)
