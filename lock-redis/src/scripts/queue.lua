-- The FIFO queue of a lock key. `acquire_fast.lua` and `release_fast.lua` use the same format.
--
-- The hash `:w` has two fields for each waiter:
--
--   <position>  `<ticket expiry> <since> <channel> <permits> <limit> <ttl> <id> <hold> - <holder>`
--   <id>        its position
--
-- Positions run from the record's `head` to its `tail`, with holes where waiters have left. A
-- waiter keeps its position only while its ticket is renewed, so a dead one can't block the queue.
--
-- The waiter's process subscribes to `channel`, where it gets these messages:
--
--   grant <id> <token> <now> <ttl> <epoch id> <record>  the waiter now holds the lease
--   look <id>                                           the waiter should retry its acquire

local function waiter_at(record, position)
  local text =
    checked_read(record.key .. ':w', 'HGET', record.key .. ':w', string.format('%d', position))
  if not text then return nil end

  local waiter = { position = position, text = text }
  waiter.ticket_expiry, waiter.since, waiter.channel, waiter.permits, waiter.limit, waiter.ttl,
  waiter.id, waiter.hold, waiter.holder =
    string.match(text, '^(%d+) (%d+) (%S+) (%d+) (%d+) (%d+) (%x+) (%w+) %- (.*)$')
  waiter.ticket_expiry, waiter.permits, waiter.limit, waiter.ttl =
    tonumber(waiter.ticket_expiry), tonumber(waiter.permits), tonumber(waiter.limit), tonumber(waiter.ttl)
  if waiter.permits == 0 then waiter.permits = nil end
  return waiter
end

-- So that not every waiter has to poll, a process can renew one ticket for all its waiters on a
-- key. That ticket is stored among the tombstones, under the process's channel.
local function has_live_ticket(record, waiter)
  if waiter.ticket_expiry > now_us then return true end

  record.ticket_cache = record.ticket_cache or {}
  if record.ticket_cache[waiter.channel] == nil then
    record.ticket_cache[waiter.channel] = has_tombstone(record, waiter.channel) or false
  end
  return record.ticket_cache[waiter.channel]
end

local function find_waiter(record, id)
  if record.waiter_count == 0 then return nil end

  -- The hash may have outlived an earlier record, so the position may be stale.
  local position = tonumber(checked_read(record.key .. ':w', 'HGET', record.key .. ':w', id) or nil)
  local waiter = position and position >= record.head and position <= record.tail
    and waiter_at(record, position)
  return waiter and waiter.id == id and waiter or nil
end

local function dequeue(record, waiter)
  redis.call('HDEL', record.key .. ':w', string.format('%d', waiter.position), waiter.id)

  record.waiter_count, record.dirty = record.waiter_count - 1, true
  if waiter.limit > 0 then record.limited_waiters = record.limited_waiters - 1 end
  if waiter.position == record.head then record.head = record.head + 1 end
end

local function renew_ticket(record, waiter, ticket_ttl)
  local text =
    string.format('%016d', now_us + ticket_ttl) .. string.sub(waiter.text, {{TIME_LEN}} + 1)
  redis.call('HSET', record.key .. ':w', string.format('%d', waiter.position), text)
  redis.call('PEXPIRE', record.key .. ':w', (record_ttl_ms(record)))
end

-- Moves the waiters before `free_position` to consecutive positions that end there, in the same
-- order. The first of them becomes the head.
local function pack_waiters(record, waiters, free_position)
  for i = #waiters, 1, -1 do
    local waiter = waiters[i]
    if waiter.position < free_position then
      local position = string.format('%d', free_position)
      redis.call('HDEL', record.key .. ':w', string.format('%d', waiter.position))
      redis.call('HSET', record.key .. ':w', position, waiter.text, waiter.id, position)
      free_position = free_position - 1
    end
  end
  record.head = free_position + 1
end

-- Every walk over the queue pays for its holes, so they are removed once they are the majority.
local function compact_queue(record)
  if record.waiter_count == 0 or record.tail - record.head <= 2 * record.waiter_count + {{QUEUE_SLACK}} then
    return
  end

  local waiters = {}
  for position = record.head, record.tail do waiters[#waiters + 1] = waiter_at(record, position) end
  record.tail = record.tail + 1
  pack_waiters(record, waiters, record.tail)
end

-- Appends a waiter, and returns its position.
local function enqueue(record, request, ticket_ttl, channel)
  compact_queue(record)
  if record.waiter_count == 0 then
    record.head, record.tail, record.waiter_limit, record.limited_waiters = 1, 0, 0, 0
  end

  record.tail, record.waiter_count, record.dirty = record.tail + 1, record.waiter_count + 1, true
  local limit = request.limit or 0
  if limit > 0 then
    record.waiter_limit, record.limited_waiters = limit, record.limited_waiters + 1
  end

  local position = string.format('%d', record.tail)
  local text = string.format('%016d %s %s %d %d %d %s %s - %s',
    now_us + ticket_ttl, now, channel, request.permits or 0, limit, request.ttl,
    request.id, request.hold, request.holder)
  redis.call('HSET', record.key .. ':w', position, text, request.id, position)
  return record.tail
end

local function drop_queue(record)
  redis.call('DEL', record.key .. ':w')
  record.waiter_count, record.dirty = 0, true
end

-- Checked before publishing, since the count that `PUBLISH` returns is not enough. It includes
-- pattern subscribers, and in a Cluster it leaves out those who get the message on another node.
-- So if the ACL forbids this check, nothing is published in a Cluster.
local function has_subscriber(channel)
  if select(2, pcall(redis.acl_check_cmd, 'PUBSUB', 'NUMSUB', channel)) == false then
    return not {{cluster}}
  end
  return redis.pcall('PUBSUB', 'NUMSUB', channel)[2] ~= 0
end

-- Returns whether the message had a receiver. It is not replicated: a replica's subscribers are
-- not counted here, so they could be told of a grant that is then not made. Some servers lack
-- `set_repl` or `acl_check_cmd`, hence the `pcall`.
local function publish(channel, message)
  pcall(redis.set_repl, redis.REPL_NONE)
  local receivers = redis.pcall('PUBLISH', channel, message)
  pcall(redis.set_repl, redis.REPL_ALL)
  return type(receivers) == 'number' and receivers > 0
end

local function notify(channel, message)
  return has_subscriber(channel) and publish(channel, message)
end

-- Removes expired waiters up to the first live one that has a semaphore limit. If there is none,
-- the queue's limit is cleared, so that a dead waiter can't cause a limit mismatch.
local function refresh_waiter_limit(record)
  local has_live_waiter = false
  for position = record.head, math.min(record.tail, record.head + {{MAX_QUEUE_STEPS}}) do
    local waiter = waiter_at(record, position)
    if waiter and not has_live_ticket(record, waiter) then
      dequeue(record, waiter)
    elseif waiter then
      if waiter.limit > 0 then return end
      has_live_waiter = true
    elseif position == record.head then
      record.head, record.dirty = record.head + 1, true
    end

    if position == record.tail then
      record.waiter_limit, record.limited_waiters, record.dirty = 0, 0, true
      if not has_live_waiter then drop_queue(record) end
    end
  end
end

-- A waiter retries when it expects the lease to expire. If the lease will now expire sooner, the
-- first reachable waiter has to learn that.
local function wake_first_waiter(record)
  local unreachable = {}
  for position = record.head, math.min(record.tail, record.head + {{MAX_QUEUE_STEPS}}) do
    local waiter = waiter_at(record, position)
    if waiter and has_live_ticket(record, waiter) and not unreachable[waiter.channel] then
      if notify(waiter.channel, 'look ' .. waiter.id) then return end
      unreachable[waiter.channel] = true
    end
  end
end

-- Grants the key to waiters in FIFO order, up to the first one that is incompatible. Expired
-- waiters are removed. Those whose process is not subscribed are skipped, and stay in the queue.
--
-- `caller_id` is the waiter that runs this script, if any. It needs no message: if it is granted
-- the key, its token and TTL are returned.
--
-- A script blocks the server, so the work is bounded. If some is left, a waiter is told to retry,
-- and its call continues the work.
local function serve_waiters(record, epoch_id, caller_channel, caller_id)
  local position = record.head
  local steps, grants = 0, 0
  local skipped, unreachable = {}, {}
  local last_granted_position, caller_token, caller_ttl

  while record.waiter_count > 0 and position <= record.tail and not has_exclusive_lease(record) do
    local waiter = waiter_at(record, position)
    if waiter then
      steps = steps + 1
      local is_expired = not has_live_ticket(record, waiter)
      if is_expired then dequeue(record, waiter) end

      if not is_expired and not is_compatible(record, waiter) then
        break
      elseif not is_expired and waiter.id == caller_id then
        waiter.epoch_id = epoch_id
        caller_token, caller_ttl, last_granted_position =
          next_token({ record }, epoch_id), waiter.ttl, position
        dequeue(record, waiter)
        grant(record, waiter, caller_token)
      elseif steps >= {{MAX_QUEUE_STEPS}} then
        -- The newest waiter is the most likely to be alive.
        local newest = waiter_at(record, record.tail)
        if newest then notify(newest.channel, 'look ' .. newest.id) end
        break
      elseif not is_expired then
        local is_notified = false
        if grants >= {{MAX_GRANTS}} then
          if not unreachable[waiter.channel] and notify(waiter.channel, 'look ' .. waiter.id) then
            break
          end
        elseif not unreachable[waiter.channel] and has_subscriber(waiter.channel) then
          waiter.epoch_id = epoch_id
          local token = next_token({ record }, epoch_id)

          -- A subscription can outlive its host, so only the calling process is known to be
          -- alive. Other waiters get an offer: a short lease, which their retry extends.
          waiter.is_offer = waiter.channel ~= caller_channel
            and (waiter.ttl > {{offer_ttl}} or tonumber(waiter.hold) > waiter.ttl)
          is_notified = publish(waiter.channel, waiter.is_offer and 'look ' .. waiter.id
            or string.format('grant %s %d %s %d %s %s',
              waiter.id, token, now, waiter.ttl, epoch_id, record.key))

          if is_notified then
            if waiter.is_offer then waiter.ttl = math.min(waiter.ttl, {{offer_ttl}}) end
            grants, last_granted_position = grants + 1, position
            dequeue(record, waiter)
            grant(record, waiter, token)
          end
        end

        if not is_notified then
          unreachable[waiter.channel] = true
          skipped[#skipped + 1] = waiter
        end
      end
    elseif position == record.head then
      record.head, record.dirty = record.head + 1, true
    end
    position = position + 1
  end

  -- Otherwise a skipped waiter would pin the head, with ever more holes behind it.
  if last_granted_position then pack_waiters(record, skipped, last_granted_position) end

  -- The record counts waiters that don't exist, so their hash has expired.
  if record.waiter_count > 0 and record.head > record.tail then drop_queue(record) end
  return caller_token, caller_ttl
end
