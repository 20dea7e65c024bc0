-- Live leases: the exclusive one stands in the record; shared ones in a hash `:s` (id to details) and a sorted
-- set `:x` (id to expiry), with their sums in the record.

local function details(r, id)
  local text = redis.call('HGET', r.key .. ':s', id)
  if not text then return nil end
  local permits, limit, token, granted, hold, holder = string.match(text, '^(%d+) (%d+) (%d+) (%d+) (%w+) (.*)$')
  return { permits = tonumber(permits), limit = tonumber(limit), token = tonumber(token), granted = tonumber(granted),
    hold = hold, holder = holder }
end

local function put_details(r, id, d)
  redis.call('HSET', r.key .. ':s', id, string.format('%d %d %d %d %s %s', d.permits, d.limit, d.token, d.granted, d.hold,
    d.holder))
end

local function add_shared(r, id, d, expiry)
  -- What outlived its record is counted nowhere: its end would be taken off the sums of others.
  if r.used == 0 then redis.call('DEL', r.key .. ':s', r.key .. ':x') end
  put_details(r, id, d)
  redis.call('ZADD', r.key .. ':x', string.format('%d', expiry), id)
  r.used = r.used + d.permits
  if d.limit > 0 then r.limit, r.finite = d.limit, r.finite + 1 end
  r.latest, r.dirty = math.max(r.latest, expiry), true
end

local function drop_shared(r, id, d)
  redis.call('HDEL', r.key .. ':s', id)
  redis.call('ZREM', r.key .. ':x', id)
  r.used = r.used - d.permits
  if d.limit > 0 then r.finite = r.finite - 1 end
  if r.finite == 0 then r.limit = 0 end
  if r.used == 0 then r.latest = 0 end
  r.dirty = true
end

-- Every operation first expires. An exclusive lease needs nothing: its expiry is compared wherever it matters.
-- Past the latest expiry all are over, whatever the sets say: sums that went wrong mend themselves.
local function expire(r)
  if r.used == 0 then return end
  if r.latest <= at then
    redis.call('DEL', r.key .. ':s', r.key .. ':x')
    r.used, r.limit, r.finite, r.latest, r.dirty = 0, 0, 0, 0, true
    return
  end
  for _, id in ipairs(try(r.key .. ':x', 'ZRANGEBYSCORE', r.key .. ':x', '-inf', now)) do
    local d = details(r, id)
    if d then drop_shared(r, id, d) end
  end
end

-- The next end of a lease of this key; nil if none is live.
local function next_end(r)
  if alone(r) then return r.expiry end
  if r.used == 0 then return nil end
  return tonumber(redis.call('ZRANGE', r.key .. ':x', 0, 0, 'WITHSCORES')[2]) or r.latest
end

-- Compatible with the live leases. A second finite limit beside another one never is.
local function fits(r, want)
  if alone(r) then return false end
  if r.used == 0 then return true end
  if not want.permits then return false end
  if want.limit > 0 and r.limit > 0 and want.limit ~= r.limit then return false end
  local limit = math.max(want.limit, r.limit)
  return limit == 0 or r.used + want.permits <= limit
end

-- A record without a token may be that of a key which had one: giving an id up makes such a record.
-- Where the client has an `epoch_id`, any record may have been made by reclaiming a lease, after
-- the records of later ones were gone.
local function mint(rs, epoch_id)
  local token = at
  for _, r in ipairs(rs) do
    token = math.max(token, r.last + 1)
    if r.last == 0 or epoch_id ~= BLANK then
      known_floor = tonumber(known_floor or '') or floor()
      token = math.max(token, known_floor + 1)
    end
  end
  return token
end

-- `want`: id, ttl, hold, holder, epoch_id, permits and limit if shared, and when it was granted if that is not now.
local function grant(r, want, token)
  local granted = want.granted or at
  r.last, r.epoch_id, r.dirty = token, want.epoch_id, true
  if not want.permits then
    if r.id ~= NONE and (r.expiry == 0 or r.hold == 'r') then
      forget(r, r.id)
    end
    r.id, r.expiry, r.granted, r.hold, r.holder = want.id, at + want.ttl, granted, want.hold, want.holder
    return
  end
  -- An exclusive lease that ran out must not come back when the clock steps back. Its id may still ask again.
  if r.expiry > 0 then
    if r.hold == 'r' then forget(r, r.id) end
    r.id, r.expiry, r.hold, r.holder = NONE, 0, '0', ''
  end
  add_shared(r, want.id, { permits = want.permits, limit = want.limit, token = token, granted = granted, hold = want.hold,
    holder = want.holder }, at + want.ttl)
end

-- The live lease of this id, in the same words for both kinds; nil if there is none.
local function find(r, id)
  if alone(r) then
    if r.id ~= id then return nil end
    return { expiry = r.expiry, granted = r.granted, token = r.last, hold = r.hold, limit = 0 }
  end
  if r.used == 0 then return nil end
  local d = details(r, id)
  if d then d.expiry = tonumber(redis.call('ZSCORE', r.key .. ':x', id)) or r.latest end
  return d
end

-- The record lives until its latest shared lease ends, which may now be sooner.
local function find_latest(r)
  r.latest, r.dirty = tonumber(redis.call('ZRANGE', r.key .. ':x', -1, -1, 'WITHSCORES')[2]) or r.latest, true
end

-- Moves the end of a live lease, and says so of its hold.
local function move_end(r, id, lease, expiry, hold)
  -- A late lease's token may be below the floor. Its tombstone keeps the fast paths away.
  if r.tombs > at and expiry > lease.expiry and is_buried(r, 'late ' .. id) then
    bury(r, {'late ' .. id}, expiry)
  end
  if not lease.permits then
    r.expiry, r.hold, r.dirty = expiry, hold, true
    return
  end
  redis.call('ZADD', r.key .. ':x', string.format('%d', expiry), id)
  if expiry > r.latest then
    r.latest, r.dirty = expiry, true
  elseif expiry < lease.expiry then
    -- Cut to its minimum hold.
    find_latest(r)
  end
  if hold ~= lease.hold then
    lease.hold = hold
    put_details(r, id, lease)
    forget(r, id)
  end
end

local function drop(r, id, lease)
  if lease.permits then
    drop_shared(r, id, lease)
    if r.used > 0 and lease.expiry >= r.latest then find_latest(r) end
    forget(r, id)
  else
    r.expiry, r.dirty = 0, true
  end
end

-- Up to five holders, for people to read.
local function name_holders(r, reply)
  if alone(r) then
    reply[#reply + 1] = r.holder
  elseif r.used > 0 then
    for _, id in ipairs(redis.call('ZRANGE', r.key .. ':x', 0, 4)) do
      local d = details(r, id)
      if d then reply[#reply + 1] = d.holder end
    end
  end
  return reply
end
