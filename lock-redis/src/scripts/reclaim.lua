-- KEYS: one record per lease. ARGV, three for each: its claim as in `acquire.lua`;
-- `<token> <left> <age> <state> <used>`, in µs; its mode. Last the epoch's `since`, 1 if it is known to be open, and its id.
-- The state: `-` held, `r` released under its minimum hold, `x` released, `u` its release has no
-- answer yet. `used` is 1 if its holder has relied on it in this epoch, 2 if also on the server that its slot came from.
-- Answers {now, …} with 1 done, 2 done, but its key may have been granted while it was used, 0 the lease is over, or the text of
-- what failed.
local epoch_id = ARGV[#ARGV]

-- Whether a lease that this epoch has granted is live. An old primary may have gone on, and given
-- out a greater token. A stored epoch id does not tell such a lease from one in a snapshot. Only the first half of an epoch id
-- counts, since the second changes within an epoch when a first replica comes.
local function has_new_lease(r)
  return not {{stored_epoch_id}} and string.sub(r.epoch_id, 1, 12) == string.sub(epoch_id, 1, 12) and r.last >= since and (alone(r) or r.used > 0)
end

-- Whether a shared lease stands beside the others. The server may still have some that were
-- released, so it stands even beyond the limit, unless its place was granted in this epoch.
local function stands_beside(r, want, token)
  if not want.permits or alone(r) then return false end
  local same_limit = want.limit == 0 or r.limit == 0 or want.limit == r.limit
  return fits(r, want) or (same_limit and (r.epoch_id ~= epoch_id or r.last <= token) and not has_new_lease(r))
end

-- Whether the server has lost a downgrade of a lease that it knows.
local function is_narrower(want, known)
  if known.permits then return want.permits and want.permits < known.permits end
  return want.permits == 1 and want.limit == 0
end

local function came_late(r, want)
  return want.used and is_buried(r, 'late ' .. want.id)
end

local function drop_shared_if(r, is_over)
  for _, id in ipairs(redis.call('ZRANGE', r.key .. ':x', 0, -1)) do
    local d = details(r, id)
    if d and is_over(d) then drop_shared(r, id, d) end
  end
  if r.used > 0 then find_latest(r) end
end

-- Older permits with another limit were over before this one was granted. Read locks may not be.
local function end_earlier_limit(r, want, token)
  local differs = want.permits and want.limit > 0 and r.limit > 0 and want.limit ~= r.limit
  if differs and not has_new_lease(r) then drop_shared_if(r, function(d) return d.limit > 0 and d.token <= token end) end
end

-- A lease that the server knows gets the later of both ends, and the narrower of both modes. One
-- that it has forgotten comes back, unless a newer one was granted since.
local function hold(r, want, token)
  local known = find(r, want.id)
  if known then
    if known.hold == 'r' and want.hold ~= 'r' then return 0 end
    local ends = want.hold == 'r' and at + want.ttl or math.max(known.expiry, at + want.ttl)
    move_end(r, want.id, known, ends, want.hold == 'r' and 'r' or known.hold)
    -- Another server of a quorum may have granted the greater one.
    if not known.permits then r.last = math.max(r.last, token) end
    if is_narrower(want, known) then narrow(r, want.id, find(r, want.id), want.permits) end
    r.dirty = true
    -- Another process may have reclaimed it late. Its work had ended by then, so its release counts as done.
    if not want.used and r.tombs > at then redis.call('ZREM', r.key .. ':t', 'late ' .. want.id) end
    return came_late(r, want) and 2 or 1
  end
  -- A release that comes first to a flushed server buries its id, and leaves its minimum hold to this call.
  local over = want.hold ~= 'r' and is_gone(r, want.id) or is_buried(r, 'revoked ' .. want.id)
  if not over then end_earlier_limit(r, want, token) end
  local beside = stands_beside(r, want, token)
  if over or (not beside and (r.last > token or has_new_lease(r))) then return 0 end
  -- Every token of this epoch is in its record, or under the floor. The tombstone is for a holder that does not get this answer.
  -- It lasts as long as the lease, or for the tombstone ttl if that is being released.
  local late = want.used and is_late(math.max(r.last, floor()), token, want.used)
  if late then bury(r, {'late ' .. want.id}, want.ttl > 1 and at + want.ttl) end
  if not beside and r.used > 0 then
    -- They were over before this one was granted.
    redis.call('DEL', r.key .. ':s', r.key .. ':x')
    r.used, r.limit, r.finite, r.latest = 0, 0, 0, 0
  end
  local last = math.max(r.last, token)
  want.epoch_id = r.epoch_id
  -- By this `release_fast.lua` tells it from a lease that was granted here.
  if want.granted == token then want.granted = token - 1 end
  grant(r, want, token)
  r.last = last
  return late and 2 or 1
end

-- A release ends its lease, and an exclusive one also the older leases that the server still has from an earlier epoch. Their
-- tokens show that, since a record gets the new epoch id from whoever asks for its key.
-- One without an answer is recorded in any case, so that it finds its lease released.
local function release(r, want, token, answered)
  local ends_older = not want.permits and (r.epoch_id ~= epoch_id or r.last < since) and (alone(r) or r.used > 0)
    and not has_new_lease(r)
  -- Later ones may stand beside them, and stay.
  if not want.permits and r.used > 0 then
    drop_shared_if(r, function(d) return d.token < math.min(token, since) end)
  end
  if answered and not ends_older and not find(r, want.id) then
    if was_absent then bury(r, {want.id}) end
    return 1
  end
  local answer = hold(r, want, token)
  if answer > 0 then
    drop(r, want.id, find(r, want.id))
  elseif was_released(r, want.id) then
    -- An earlier copy has done it.
    answer = came_late(r, want) and 2 or 1
  end
  -- It has not taken the place of an older one if its own id has a tombstone.
  if ends_older and alone(r) and r.last < token then r.expiry, r.dirty = at, true end
  return answer
end

local function reclaim(i)
  local token, left, age, state, used = string.match(ARGV[3 * i - 1], '^(%d+) (%d+) (%d+) ([rxu-]) ([012])$')
  local want = { ttl = math.max(tonumber(left), 1), granted = at - age, used = used ~= '0' and used }
  want.id, want.hold, want.holder = string.match(ARGV[3 * i - 2], '^(%x+) (%d+) %- (.*)$')
  local permits, limit = string.match(ARGV[3 * i], '^s(%d+)%.(%d+)$')
  want.permits, want.limit = tonumber(permits), tonumber(limit)
  if state == 'r' then want.hold = 'r' end

  local r = load(KEYS[i])
  expire(r)
  -- The server may have lost its grant, and kept its place in the queue. It would be granted again there.
  local waiter = waiter_of(r, want.id)
  if waiter then dequeue(r, waiter) end
  local answer = (state == 'x' or state == 'u') and release(r, want, tonumber(token), state == 'x')
    or hold(r, want, tonumber(token))
  if r.dirty then save(r) end
  return answer
end

local reply = {now}
for i = 1, #KEYS do
  local ok, answer = pcall(reclaim, i)
  if not ok and type(answer) == 'table' then answer = answer.err end
  reply[#reply + 1] = answer
end
return reply
