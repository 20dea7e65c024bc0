-- The last step of `acquire.lua`: grants the request, queues it, or reports that a key is held.
-- The numbered cases run in order, and the first one that can decide the request replies.
--
-- `records` has the state of each key. A ticket keeps a waiter in the queue until it expires.
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua       now
--   tombstones.lua  add_tombstones
--   lease.lua       is_compatible, next_token, grant
--   queue.lua       has_live_ticket, find_waiter, dequeue, renew_ticket, enqueue
--   handoff.lua     serve_waiters
--   acquire.lua     request, ticket_ttl, channel, has_ticket, is_last_call, records,
--                   save_and_reply, has_same_mode, reply_granted, reply_contended

-- 1. A waiter's last call, at its deadline, has found no lease. So it leaves, and its id ends.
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

-- 2. A request that is already queued keeps its position. Only requests for one key are queued.
local position = nil
for _, record in ipairs(records) do
  local waiter = find_waiter(record, request.id)
  if waiter then
    if #records > 1 or not has_same_mode(waiter) then
      return save_and_reply({ {{ACQUIRE_ID_REUSED}} })
    end

    -- A single attempt renews no ticket, so it keeps the position only if the old one is live.
    if has_ticket then renew_ticket(record, waiter, ticket_ttl) end
    if has_ticket or has_live_ticket(record, waiter) then
      position = waiter.position
    else
      dequeue(record, waiter)
    end
  end
end

-- 3. A lease may have expired since the last script ran, so serve the queue, which may include this
-- request.
local was_queued = position ~= nil
local queued_id = was_queued and request.id or nil
for _, record in ipairs(records) do
  if record.waiter_count > 0 then
    local token, ttl = serve_waiters(record, request.epoch_id, channel, queued_id)
    if token then return reply_granted(token, ttl) end
  end
end

-- 4. Grant a new request, or queue it. It must not overtake a waiter, even if it is compatible with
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

  if not has_ticket then
    local waiters_ahead = contended_record.waiter_count
    return reply_contended(contended_record, { {{ACQUIRE_HELD}}, now }, waiters_ahead)
  end
  position = enqueue(first_record, request, ticket_ttl, channel)

  -- All waiters ahead may be unreachable, and then this request is next. It was queued just now, so
  -- the TTL that it is granted is its own.
  if is_compatible(first_record, request) then
    local token = serve_waiters(first_record, request.epoch_id, channel, request.id)
    if token then return reply_granted(token, request.ttl) end
  end
end

-- 5. The request stays queued. The count is an upper bound, since the queue may have holes.
local waiters_ahead = math.min(position - first_record.head, first_record.waiter_count - 1)
if not has_ticket then
  return reply_contended(first_record, { {{ACQUIRE_HELD}}, now }, waiters_ahead)
end
local outcome = was_queued and {{ACQUIRE_STILL_QUEUED}} or {{ACQUIRE_QUEUED}}
return reply_contended(first_record, { outcome, now, waiters_ahead }, waiters_ahead)
