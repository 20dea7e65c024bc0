-- Notifies the waiters in the queue of a lock key (see `queue.lua`). `serve_waiters` grants the key
-- to them, and `wake_first_waiter` only tells one that the key will be free sooner.
--
-- Each process subscribes to a channel of its own, on which it gets these messages:
--
--   grant <id> <token> <now> <ttl> <epoch id> <record>  the waiter now holds the lease
--   look <id>                                           the waiter should retry its acquire
--
-- A subscription can outlive a crashed process, so only the process that runs the script is known
-- to be alive. A waiter of another process therefore gets an offer: a short lease and a `look`. Its
-- retry extends that lease to the full TTL. If it is dead, the key is soon free again.
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua   now
--   record.lua  has_exclusive_lease
--   lease.lua   is_compatible, next_token, grant
--   queue.lua   waiter_at, has_live_ticket, dequeue, pack_waiters, drop_queue

-- Returns false if no process subscribes to this channel. The count that `PUBLISH` returns is no
-- substitute. A pattern subscriber, such as a monitoring tool, would make a dead waiter seem alive.
-- And in a Cluster, a waiter on another node is not counted, so it would be told of a grant that is
-- then not made.
local function has_subscriber(channel)
  -- If the ACL forbids `NUMSUB`, accept the first risk but not the second: only outside a Cluster
  -- does `PUBLISH` decide. Some servers lack `acl_check_cmd`, hence the `pcall`.
  local _, is_allowed = pcall(redis.acl_check_cmd, 'PUBSUB', 'NUMSUB', channel)
  if is_allowed == false then return not {{cluster}} end

  -- The reply is {channel, count}.
  return redis.pcall('PUBSUB', 'NUMSUB', channel)[2] ~= 0
end

-- Returns whether the message had a receiver. The message is not replicated: a replica's
-- subscribers are not counted here, so they could be told of a grant that is then not made.
local function publish(channel, message)
  pcall(redis.set_repl, redis.REPL_NONE)
  local receivers = redis.pcall('PUBLISH', channel, message)
  pcall(redis.set_repl, redis.REPL_ALL)
  return type(receivers) == 'number' and receivers > 0
end

local function notify(channel, message)
  return has_subscriber(channel) and publish(channel, message)
end

-- A waiter retries when it expects the lease to expire. If the lease will now expire sooner, the
-- first reachable waiter has to learn that.
local function wake_first_waiter(record)
  local unreachable_channels = {}
  for position = record.head, math.min(record.tail, record.head + {{MAX_QUEUE_STEPS}}) do
    local waiter = waiter_at(record, position)
    if waiter and has_live_ticket(record, waiter) and not unreachable_channels[waiter.channel] then
      if notify(waiter.channel, 'look ' .. waiter.id) then return end
      unreachable_channels[waiter.channel] = true
    end
  end
end

-- Grants the key to waiters in FIFO order, up to the first one that is incompatible. Expired
-- waiters are removed. Those whose process is not subscribed are skipped, and stay in the queue.
--
-- `caller_channel` identifies the process that runs this script, and `caller_id` its waiter, if
-- any. That waiter needs no message: if it is granted the key, its token and TTL are returned.
--
-- A script blocks the server, so the steps and grants are limited. At a limit, a waiter is told to
-- retry, and its call continues the work.
local function serve_waiters(record, epoch_id, caller_channel, caller_id)
  local position = record.head
  local steps, grants = 0, 0
  local skipped_waiters, unreachable_channels = {}, {}
  local last_granted_position, caller_token, caller_ttl

  while record.waiter_count > 0 and position <= record.tail and not has_exclusive_lease(record) do
    local waiter = waiter_at(record, position)
    local is_live = waiter and has_live_ticket(record, waiter)
    if waiter then
      steps = steps + 1
      -- An expired waiter needs no more than this, but it counts towards the limit of steps below.
      if not is_live then dequeue(record, waiter) end
    end

    if not waiter then
      -- A hole at the head need not be visited again.
      if position == record.head then record.head, record.dirty = record.head + 1, true end
    elseif is_live and not is_compatible(record, waiter) then
      break
    elseif is_live and waiter.id == caller_id then
      -- This is the caller's own waiter. `grant` takes it as a request, which needs an epoch id.
      waiter.epoch_id = epoch_id
      caller_token, caller_ttl = next_token({ record }, epoch_id), waiter.ttl
      last_granted_position = position
      dequeue(record, waiter)
      grant(record, waiter, caller_token)
    elseif steps >= {{MAX_QUEUE_STEPS}} then
      -- The newest waiter is the most likely to be alive, and thus to continue the work.
      local newest = waiter_at(record, record.tail)
      if newest then notify(newest.channel, 'look ' .. newest.id) end
      break
    elseif is_live and unreachable_channels[waiter.channel] then
      skipped_waiters[#skipped_waiters + 1] = waiter
    elseif is_live and grants >= {{MAX_GRANTS}} then
      -- This script has granted enough. The first waiter that can be reached continues the work.
      if notify(waiter.channel, 'look ' .. waiter.id) then break end
      unreachable_channels[waiter.channel], skipped_waiters[#skipped_waiters + 1] = true, waiter
    elseif is_live then
      -- Any other waiter is granted the key only if the message about that reaches its process.
      local token, is_delivered
      if has_subscriber(waiter.channel) then
        token = next_token({ record }, epoch_id)
        -- Another process gets an offer, if the whole lease or its minimum hold would last longer.
        waiter.is_offer = waiter.channel ~= caller_channel
          and (waiter.ttl > {{offer_ttl}} or tonumber(waiter.hold) > waiter.ttl)
        local message = waiter.is_offer and 'look ' .. waiter.id
          or string.format('grant %s %d %s %d %s %s',
            waiter.id, token, now, waiter.ttl, epoch_id, record.key)
        is_delivered = publish(waiter.channel, message)
      end

      if is_delivered then
        waiter.epoch_id = epoch_id
        if waiter.is_offer then waiter.ttl = math.min(waiter.ttl, {{offer_ttl}}) end
        grants, last_granted_position = grants + 1, position
        dequeue(record, waiter)
        grant(record, waiter, token)
      else
        unreachable_channels[waiter.channel], skipped_waiters[#skipped_waiters + 1] = true, waiter
      end
    end
    position = position + 1
  end

  -- The granted waiters have left holes behind the skipped ones. Close that gap, or an unreachable
  -- waiter at the head would make every later walk longer.
  if last_granted_position then pack_waiters(record, skipped_waiters, last_granted_position) end

  -- If the record counts waiters but no position is left, their Redis hash has expired.
  if record.waiter_count > 0 and record.head > record.tail then drop_queue(record) end
  return caller_token, caller_ttl
end
