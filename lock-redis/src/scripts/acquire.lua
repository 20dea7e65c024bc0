-- Acquires one lease on all of the keys or on none, or joins the queue of a single key.
--
-- Keys:
--   1..n  the records
-- Arguments (`group.lua` passes only the first four):
--   1  the claim: `<id> <minimum hold> - <holder>`
--   2  the TTL
--   3  the start of a new record: `lh1 - <epoch id>`
--   4  empty to try once, or `<ticket TTL> <channel>` to wait (see `queue.lua`). A ticket TTL
--      of 0 marks a waiter's last call, which `group.lua` never gets.
--   5  the mode: `x` for exclusive, or `s<permits>.<limit>`
--   6  the quarantine (see `epoch.lua`)
--   7  optional: the TTL of the ticket for all waiters of this process
-- Replies:
--   {ACQUIRE_GRANTED, now, token, TTL}
--   {ACQUIRE_HELD, now, reason, retry after, granted, holders...}
--   {ACQUIRE_QUEUED, now, waiters ahead, reason, retry after, granted, holders...}
--   {ACQUIRE_STILL_QUEUED, now, waiters ahead, reason, retry after, granted, holders...}
--   {ACQUIRE_ID_REUSED}
--   {ACQUIRE_LIMIT_MISMATCH, the limit in use}
--   {ACQUIRE_WRONG_EPOCH}

local request = { ttl = tonumber(ARGV[2]), epoch_id = string.sub(ARGV[3], {{first epoch}}) }
request.id, request.hold, request.holder = string.match(ARGV[1], '^(%x+) (%d+) %- (.*)$')
local permits, limit = string.match(ARGV[5] or '{{MODE_EXCLUSIVE}}', '^s(%d+)%.(%d+)$')
request.permits, request.limit = tonumber(permits), tonumber(limit)
local ticket_ttl, channel = string.match(ARGV[4], '^(%d+) (%S+)$')

-- Load all records first, so that a foreign one fails the script before it changes anything.
local records = {}
for i, key in ipairs(KEYS) do records[i] = load_record(key) end
for _, record in ipairs(records) do remove_expired(record) end

-- Renew the ticket of the whole process.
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

-- The id may hold the lease already: the client retries after a lost reply, and to accept an offer.
-- A true retry finds the same mode and token on every key. Anything else is a reused id.
local keys_held = 0
local existing_lease, released_record = nil, nil
for _, record in ipairs(records) do
  local lease = find_lease(record, request.id)
  if lease then
    if not has_same_mode(lease) or (existing_lease and existing_lease.token ~= lease.token) then
      return save_and_reply({ {{ACQUIRE_ID_REUSED}} })
    end
    keys_held, existing_lease = keys_held + 1, lease
    if is_given_up(record, request.id, lease) then released_record = released_record or record end
  elseif is_retired(record, request.id) then
    return save_and_reply({ {{ACQUIRE_ID_REUSED}} })
  end
end

if keys_held == #records then
  -- Only the minimum hold is left of the lease, and its id can't be granted again.
  if released_record then
    if ticket_ttl then return save_and_reply({ {{ACQUIRE_ID_REUSED}} }) end
    return reply_contended(released_record, { {{ACQUIRE_HELD}}, now }, released_record.waiter_count)
  end

  -- A retry extends the lease. During a quarantine an old primary may still be serving, and it
  -- would grant the key at the old expiry.
  if tonumber(ARGV[6] or '') then
    return save_and_reply({
      {{ACQUIRE_HELD}}, now, {{REASON_QUARANTINE}}, math.max(ARGV[6] - now_us, {{MIN_RETRY_DELAY}}),
    })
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

-- All holders and waiters of a semaphore must agree on its limit.
local function conflicting_limit(record)
  local has_limit = request.permits and request.limit > 0
  if has_limit and record.limited_leases > 0 and record.shared_limit ~= request.limit then return record.shared_limit end
  if has_limit and record.waiter_count > 0 and record.limited_waiters > 0
    and record.waiter_limit ~= request.limit
  then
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

-- Only an open epoch grants or queues. In any other, a key may only look free because its lease
-- was lost.
local blocker = grant_blocker(records, request.epoch_id, ARGV[6] or '')
if blocker == 'EPOCH' or not (blocker or ensure_floor(request.epoch_id)) then
  return save_and_reply({ {{ACQUIRE_WRONG_EPOCH}} })
end
if blocker then
  for _, record in ipairs(records) do
    if not is_compatible(record, request) then
      return reply_contended(record, { {{ACQUIRE_HELD}}, now }, 0)
    end
  end
  return save_and_reply({ {{ACQUIRE_HELD}}, now, {{REASON_QUARANTINE}}, blocker - now_us })
end
for _, record in ipairs(records) do enter_epoch(record, request.epoch_id) end

-- A last call that found no lease above leaves the queue and retires its id, in one step.
local first_record = records[1]
if ticket_ttl == '0' then
  local waiter = find_waiter(first_record, request.id)
  if waiter then
    dequeue(first_record, waiter)
    serve_waiters(first_record, request.epoch_id, channel)
  end
  add_tombstones(first_record, { request.id })
  return save_and_reply({ {{ACQUIRE_ID_REUSED}} })
end

-- A request that is already queued keeps its position. Only requests for one key are queued.
local position = nil
for _, record in ipairs(records) do
  local waiter = find_waiter(record, request.id)
  if waiter then
    if #records > 1 or not has_same_mode(waiter) then
      return save_and_reply({ {{ACQUIRE_ID_REUSED}} })
    end

    if ticket_ttl then renew_ticket(record, waiter, ticket_ttl) end
    if ticket_ttl or has_live_ticket(record, waiter) then
      position = waiter.position
    else
      dequeue(record, waiter)
    end
  end
end

-- A lease may have expired since the last script ran. Waiters come first, which may include us.
for _, record in ipairs(records) do
  if record.waiter_count > 0 then
    local token, ttl = serve_waiters(record, request.epoch_id, channel, position and request.id)
    if token then return reply_granted(token, ttl) end
  end
end

-- A new request must not overtake a waiter, even if it is compatible with the holders.
local was_queued = position
if not position then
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

  if not ticket_ttl then
    return reply_contended(contended_record, { {{ACQUIRE_HELD}}, now }, contended_record.waiter_count)
  end
  position = enqueue(first_record, request, ticket_ttl, channel)

  -- All waiters ahead may be unreachable, and then it is our turn already.
  if is_compatible(first_record, request) then
    local token = serve_waiters(first_record, request.epoch_id, channel, request.id)
    if token then return reply_granted(token, request.ttl) end
  end
end

-- This is an upper bound, since the queue may have holes.
local waiters_ahead = math.min(position - first_record.head, first_record.waiter_count - 1)
if ticket_ttl then
  return reply_contended(
    first_record,
    { was_queued and {{ACQUIRE_STILL_QUEUED}} or {{ACQUIRE_QUEUED}}, now, waiters_ahead },
    waiters_ahead)
end
return reply_contended(first_record, { {{ACQUIRE_HELD}}, now }, waiters_ahead)
