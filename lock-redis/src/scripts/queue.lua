-- Stores the FIFO queue of the requests that wait for a lock key. `handoff.lua` serves it, and
-- `acquire_fast.lua` and `release_fast.lua` use the same format.
--
-- The hash `<record>:w` has two fields for each waiter:
--
--   <position>  `<ticket expiry> <since> <channel> <permits> <limit> <ttl> <id> <hold> - <holder>`
--   <id>        its position
--
-- `since` is when the waiter joined, and `channel` is the pub/sub channel of its process. The rest
-- is its request (see `lease.lua`), with 0 permits for an exclusive one. The `-` is a fixed filler.
--
-- Positions run from the record's `head` to its `tail`, with holes where waiters have left. The
-- ticket is a waiter's right to its position. It expires unless the waiter's process keeps polling,
-- so a dead waiter can't block the queue. The record also has the `waiter_count`, the semaphore
-- limit that waiters ask for (`waiter_limit`), and how many ask for one (`limited_waiters`).
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua       now
--   record.lua      now_us, checked_read, record_ttl_ms
--   tombstones.lua  has_marker

-- Returns the waiter at this position, or nil for a hole.
local function waiter_at(record, position)
  local text =
    checked_read(record.key .. ':w', 'HGET', record.key .. ':w', string.format('%d', position))
  if not text then return nil end

  local waiter = { position = position, text = text }
  waiter.ticket_expiry, waiter.since, waiter.channel, waiter.permits, waiter.limit,
  waiter.ttl, waiter.id, waiter.hold, waiter.holder =
    string.match(text, '^(%d+) (%d+) (%S+) (%d+) (%d+) (%d+) (%x+) (%w+) %- (.*)$')
  waiter.ticket_expiry, waiter.ttl = tonumber(waiter.ticket_expiry), tonumber(waiter.ttl)
  waiter.permits, waiter.limit = tonumber(waiter.permits), tonumber(waiter.limit)
  if waiter.permits == 0 then waiter.permits = nil end
  return waiter
end

-- So that not every waiter has to poll, a process can renew one ticket for all its waiters on a
-- key. That ticket is an expiring marker under the name of the process's channel.
local function has_live_ticket(record, waiter)
  if waiter.ticket_expiry > now_us then return true end

  -- Many waiters share a channel, so each is looked up only once.
  record.ticket_cache = record.ticket_cache or {}
  if record.ticket_cache[waiter.channel] == nil then
    record.ticket_cache[waiter.channel] = has_marker(record, waiter.channel) or false
  end
  return record.ticket_cache[waiter.channel]
end

local function find_waiter(record, id)
  if record.waiter_count == 0 then return nil end

  local queue_key = record.key .. ':w'
  local position = tonumber(checked_read(queue_key, 'HGET', queue_key, id) or '')

  -- The hash may have outlived an earlier record, so the position may be stale.
  if not position or position < record.head or position > record.tail then return nil end
  local waiter = waiter_at(record, position)
  return waiter and waiter.id == id and waiter or nil
end

local function dequeue(record, waiter)
  redis.call('HDEL', record.key .. ':w', string.format('%d', waiter.position), waiter.id)

  record.waiter_count, record.dirty = record.waiter_count - 1, true
  if waiter.limit > 0 then record.limited_waiters = record.limited_waiters - 1 end
  if waiter.position == record.head then record.head = record.head + 1 end
end

local function renew_ticket(record, waiter, ticket_ttl)
  -- The ticket's expiry comes first, and has a fixed width.
  local text =
    string.format('%016d', now_us + ticket_ttl) .. string.sub(waiter.text, {{TIME_LEN}} + 1)
  redis.call('HSET', record.key .. ':w', string.format('%d', waiter.position), text)

  local ttl_ms = record_ttl_ms(record)
  redis.call('PEXPIRE', record.key .. ':w', ttl_ms)
end

-- Closes the holes up to `free_position`, which must be vacant. Those of `waiters` that are ahead
-- of it move towards the tail, until the last of them is at that position. They keep their order,
-- and the first becomes the head.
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

-- Every walk over the queue pays for its holes, so they are removed once they outnumber the
-- waiters by a margin.
local function compact_queue(record)
  local span = record.tail - record.head
  if record.waiter_count == 0 or span <= 2 * record.waiter_count + {{QUEUE_SLACK}} then return end

  -- A hole is nil, which appends nothing.
  local waiters = {}
  for position = record.head, record.tail do waiters[#waiters + 1] = waiter_at(record, position) end

  -- Packing towards a new position moves every waiter, including the last.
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

-- The record remembers the semaphore limit that its waiters ask for, and a request with another
-- limit is rejected. This clears that limit if no live waiter has one any more. It stops at the
-- first that does, and removes the expired waiters on the way.
local function clear_unused_semaphore_limit(record)
  local has_live_waiter = false
  local first, last = record.head, math.min(record.tail, record.head + {{MAX_QUEUE_STEPS}})
  for position = first, last do
    local waiter = waiter_at(record, position)
    if waiter and not has_live_ticket(record, waiter) then
      dequeue(record, waiter)
    elseif waiter then
      if waiter.limit > 0 then return end
      has_live_waiter = true
    elseif position == record.head then
      -- A hole at the head need not be visited again.
      record.head, record.dirty = record.head + 1, true
    end
  end

  local has_reached_tail = first <= last and last == record.tail
  if has_reached_tail then
    record.waiter_limit, record.limited_waiters, record.dirty = 0, 0, true
    if not has_live_waiter then drop_queue(record) end
  end
end
