-- Whether the waiter at `place`, which came at `since`, gets an offer: a short lease, which asking again makes whole. It gets one if its
-- process may have stopped: that is, unless the process has just added this waiter, or one of the last four.
local function gets_offer(queue, place, tail, since, channel, ttl)
  if ttl > {{ahead}} then return true end
  if now - since <= {{prompt}} then return false end
  for later = tail, math.max(place + 1, tail - 3), -1 do
    local came, its = string.match(redis.call('HGET', queue, string.format('%d', later)) or '', '^%d+ (%d+) (%S+)')
    if came and now - came > {{prompt}} then break end
    if its == channel then return false end
  end
  return true
end
