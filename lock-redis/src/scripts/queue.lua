-- Waiters: a hash `:w` with two fields each: place to `<ticket's end> <since> <channel> <permits> <limit> <ttl> <id> <hold> -
-- <holder>`, and id to place. The record has the first and the last place (`head`, `tail`; a waiter that left leaves a
-- hole), their number, and their finite limit. The fast paths write and read the same.

local function waiter_at(r, place)
  local text = try(r.key .. ':w', 'HGET', r.key .. ':w', string.format('%d', place))
  if not text then return nil end
  local w = { place = place, text = text }
  w.ticket, w.since, w.channel, w.permits, w.limit, w.ttl, w.id, w.hold, w.holder =
    string.match(text, '^(%d+) (%d+) (%S+) (%d+) (%d+) (%d+) (%x+) (%w+) %- (.*)$')
  w.ticket, w.permits, w.limit, w.ttl = tonumber(w.ticket), tonumber(w.permits), tonumber(w.limit), tonumber(w.ttl)
  if w.permits == 0 then w.permits = nil end
  return w
end

-- A place lasts by its own ticket, or by that of its process for this key, which is a tombstone under the name of its channel.
local function waits(r, w)
  if w.ticket > at then return true end
  r.tickets = r.tickets or {}
  if r.tickets[w.channel] == nil then r.tickets[w.channel] = is_buried(r, w.channel) or false end
  return r.tickets[w.channel]
end

-- Whoever waits under this id. A place from before the record was lost is nobody's.
local function waiter_of(r, id)
  if r.count == 0 then return nil end
  local place = tonumber(try(r.key .. ':w', 'HGET', r.key .. ':w', id) or nil)
  local w = place and place >= r.head and place <= r.tail and waiter_at(r, place)
  return w and w.id == id and w or nil
end

local function dequeue(r, w)
  redis.call('HDEL', r.key .. ':w', string.format('%d', w.place), w.id)
  r.count, r.dirty = r.count - 1, true
  if w.limit > 0 then r.waiting_finite = r.waiting_finite - 1 end
  if w.place == r.head then r.head = r.head + 1 end
end

-- The ticket's own time to live is the waiter's: `ticket` µs from now, renewed by each of its calls.
local function refresh(r, w, ticket)
  local text = string.format('%016d', at + ticket) .. string.sub(w.text, 17)
  redis.call('HSET', r.key .. ':w', string.format('%d', w.place), text)
  redis.call('PEXPIRE', r.key .. ':w', (keep(r)))
end

-- These move up to the place `last`, in their order.
local function close_ranks(r, waiters, last)
  for i = #waiters, 1, -1 do
    local w = waiters[i]
    if w.place < last then
      local place = string.format('%d', last)
      redis.call('HDEL', r.key .. ':w', string.format('%d', w.place))
      redis.call('HSET', r.key .. ':w', place, w.text, w.id, place)
      last = last - 1
    end
  end
  r.head = last + 1
end

-- Every script walks over the places that were left: before most are, all who wait move to the end.
local function tidy(r)
  if r.count == 0 or r.tail - r.head <= 2 * r.count + 64 then return end
  local all = {}
  for place = r.head, r.tail do all[#all + 1] = waiter_at(r, place) end
  r.tail = r.tail + 1
  close_ranks(r, all, r.tail)
end

local function enqueue(r, want, ticket, channel)
  tidy(r)
  if r.count == 0 then r.head, r.tail, r.waiting_limit, r.waiting_finite = 1, 0, 0, 0 end
  r.tail, r.count, r.dirty = r.tail + 1, r.count + 1, true
  local limit = want.limit or 0
  if limit > 0 then r.waiting_limit, r.waiting_finite = limit, r.waiting_finite + 1 end
  local place = string.format('%d', r.tail)
  local text = string.format('%016d %s %s %d %d %d %s %s - %s', at + ticket, now, channel, want.permits or 0, limit, want.ttl,
    want.id, want.hold, want.holder)
  redis.call('HSET', r.key .. ':w', place, text, want.id, place)
  return r.tail
end

local function drop_queue(r)
  redis.call('DEL', r.key .. ':w')
  r.count, r.dirty = 0, true
end

-- Whether a process listens on this channel; in a Cluster, false where the count is not known. Nobody is told before that: `PUBLISH`
-- counts whoever listens to a pattern, too, and in a Cluster it reaches those who listen to other servers.
local function listens(channel)
  if select(2, pcall(redis.acl_check_cmd, 'PUBSUB', 'NUMSUB', channel)) == false then return not {{cluster}} end
  return redis.pcall('PUBSUB', 'NUMSUB', channel)[2] ~= 0
end

-- Whether the process receives it now. It is not replicated: subscribers of a replica, after a failover for one, are not counted here,
-- and would receive a grant that is not made. Servers without `set_repl` or `acl_check_cmd` do without.
local function publish(channel, text)
  pcall(redis.set_repl, redis.REPL_NONE)
  local heard = redis.pcall('PUBLISH', channel, text)
  pcall(redis.set_repl, redis.REPL_ALL)
  return type(heard) == 'number' and heard > 0
end

local function tell(channel, text)
  return listens(channel) and publish(channel, text)
end

-- Looks for a waiter with a limit, and takes out those who no longer wait on the way. Whoever left without a word is counted no more.
local function sweep(r)
  local any = false
  for place = r.head, math.min(r.tail, r.head + {{dead}}) do
    local w = waiter_at(r, place)
    if w and not waits(r, w) then
      dequeue(r, w)
    elseif w then
      if w.limit > 0 then return end
      any = true
    elseif place == r.head then
      r.head, r.dirty = r.head + 1, true
    end
    if place == r.tail then
      r.waiting_limit, r.waiting_finite, r.dirty = 0, 0, true
      if not any then drop_queue(r) end
    end
  end
end

-- The first waiter that hears is to look again: for it, something changed sooner than it knows.
local function nudge(r)
  local deaf = {}
  for place = r.head, math.min(r.tail, r.head + {{dead}}) do
    local w = waiter_at(r, place)
    if w and waits(r, w) and not deaf[w.channel] then
      if tell(w.channel, 'look ' .. w.id) then return end
      deaf[w.channel] = true
    end
  end
end

-- Grants the compatible prefix of the queue, in order. A waiter whose ticket ended is taken out; one whose process
-- has no subscription is passed over and keeps its place, and so are all others of that process. `mine` is asking right now, and gets
-- its token and ttl by the answer. The work of one script is bounded; the next in turn goes on.
-- Only the process that runs this script is known to live, and `caller` is its channel. Any other waiter gets an offer: a short
-- lease, which it makes whole by asking again. A lease that is no longer than an offer needs none.
local function serve(r, epoch_id, caller, mine)
  local place, steps, granted, passed, deaf, last, token, ttl = r.head, 0, 0, {}, {}
  while r.count > 0 and place <= r.tail and not alone(r) do
    local w = waiter_at(r, place)
    if w then
      steps = steps + 1
      local over = not waits(r, w)
      if over then dequeue(r, w) end
      if not over and not fits(r, w) then
        break
      elseif not over and w.id == mine then
        w.epoch_id = epoch_id
        token, ttl, last = mint({r}, epoch_id), w.ttl, place
        dequeue(r, w)
        grant(r, w, token)
      elseif steps >= {{dead}} then
        -- Whoever came last most likely still waits: its request goes on.
        local last_in = waiter_at(r, r.tail)
        if last_in then tell(last_in.channel, 'look ' .. last_in.id) end
        break
      elseif not over then
        local heard = false
        if granted >= {{grants}} then
          if not deaf[w.channel] and tell(w.channel, 'look ' .. w.id) then break end
        elseif not deaf[w.channel] and listens(w.channel) then
          w.epoch_id = epoch_id
          local next_token = mint({r}, epoch_id)
          local offer = w.channel ~= caller and w.ttl > {{offer}}
          heard = publish(w.channel, offer and 'look ' .. w.id
            or string.format('grant %s %d %s %d %s %s', w.id, next_token, now, w.ttl, epoch_id, r.key))
          if heard then
            if offer then w.ttl = {{offer}} end
            granted, last = granted + 1, place
            dequeue(r, w)
            grant(r, w, next_token)
          end
        end
        if not heard then
          deaf[w.channel] = true
          passed[#passed + 1] = w
        end
      end
    elseif place == r.head then
      r.head, r.dirty = r.head + 1, true
    end
    place = place + 1
  end
  -- The next script must not walk over every place that was left since.
  if last then close_ranks(r, passed, last) end
  -- Its waiters are gone without a word: they expired as a whole.
  if r.count > 0 and r.head > r.tail then drop_queue(r) end
  return token, ttl
end
