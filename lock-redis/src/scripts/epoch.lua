-- Nil if the server may grant these keys; `EPOCH` if it is another one than the client thinks; else until when it grants
-- nothing, at the most. `trust` is empty where the server grants; else that time in µs, or `v` if the server must be looked at again.
local function distrust(rs, epoch_id, trust)
  if epoch_id == BLANK then return nil end
  local verify = {{stored_epoch_id}} or trust == 'v'
  for _, r in ipairs(rs) do
    verify = verify or (r.epoch_id ~= epoch_id and r.epoch_id ~= BLANK)
  end
  if verify and not server_is(epoch_id) then return 'EPOCH' end
  local ends = tonumber(trust)
  return ends and math.max(ends, at + 1000)
end

-- Only this makes a floor, and only in an open epoch: all other writes of it are `XX`. So a server that was flushed has none, and
-- grants nothing before its heartbeat. The first floor is below every token of the epoch. In a Cluster, `LIFE` can't be read while
-- its slot moves; the next heartbeat gives it another name. Until then the epoch counts as open,
-- unless the server was ever flushed.
local function ensure_floor(epoch_id)
  if epoch_id == BLANK then return true end
  known_floor = redis.call('GET', FLOOR)
  if known_floor then return true end
  local life = redis.pcall('GET', LIFE)
  if type(life) == 'table' then
    local calls = tostring(redis.pcall('INFO', 'commandstats'))
    life = not string.find(calls, 'cmdstat_flush%a+:calls=[1-9]') and 'open'
  end
  local since = life == 'open' and 1 or life and string.match(life .. ' ', '^%x+ (%d+) 0 ')
  return since and redis.call('SET', FLOOR, string.format('%016d', since - 1){{in_use}})
end

-- Gives a record the id of the open epoch. Another epoch's queue is dropped: its waiters come
-- again. One that moved here with its slot stays.
local function enter_epoch(r, epoch_id)
  if epoch_id == BLANK or r.epoch_id == epoch_id then return end
  local last = r.count > 0 and (waiter_at(r, r.tail) or waiter_at(r, r.head))
  if r.count > 0 and not (is_same_epoch(r.epoch_id, epoch_id) or last and moved_here(r.epoch_id, last.since)) then drop_queue(r) end
  r.epoch_id = epoch_id
end

-- Hands what has become free to the waiters, unless the server grants nothing.
local function hand_on(r, epoch_id, trust, caller)
  if r.count == 0 or distrust({r}, epoch_id, trust) then return end
  enter_epoch(r, epoch_id)
  serve(r, epoch_id, caller)
end
