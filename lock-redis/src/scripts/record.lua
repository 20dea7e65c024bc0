-- The record of a key: one line of text, `lh1 <flag> <epoch> <token> <expiry> <granted> <released><id> <hold> <extras> <holder>`.
-- Up to `hold` its columns are fixed, and `columns.rs` fills in their places. Flag: - or + (something beside the lease). Token: the last
-- one. Released: the first 16 digits of the last three ids released before `id`, newest last.
-- Times are µs in 16 digits. Expiry 0: that id was released. Hold: the minimum hold in µs, or r once released under it.
-- Extras: - or any of t<tombstones end>, q<head>.<tail>.<waiters>.<limit>.<waiters with it>, s<permits>.<limit>.<leases with
-- it>.<latest expiry>, one behind the other.
local at = tonumber(now)
local NONE = '--------------------------------'
local BLANK = string.sub(NONE, 1, 24)
local NOBODY = NONE .. string.sub(NONE, 1, 16)
local records = {}
-- The floor, once it was read for a grant.
local known_floor = nil

local function foreign(key)
  error('FOREIGN ' .. key, 0)
end

-- Reads without WRONGTYPE getting in the way: another type is a foreign key, said with its name.
local function try(key, ...)
  local reply = redis.pcall(...)
  if type(reply) == 'table' and reply.err then
    if string.find(reply.err, 'WRONGTYPE', 1, true) then foreign(key) end
    error(reply.err, 0)
  end
  return reply
end

local function load(key)
  if records[key] then return records[key] end
  local r = { key = key, last = 0, epoch_id = BLANK, gone = NOBODY, id = NONE, expiry = 0, granted = 0,
    hold = '0', holder = '', tombs = 0, head = 1, tail = 0, count = 0, waiting_limit = 0, waiting_finite = 0, used = 0, limit = 0, finite = 0, latest = 0 }
  local v = try(key, 'GET', key)
  if v then
    local sub = string.sub
    local extras
    r.hold, extras, r.holder = string.match(v, '^(%w+) (%S+) (.*)$', {{first hold}})
    r.last, r.expiry, r.granted = tonumber(sub(v, {{token}})), tonumber(sub(v, {{expiry}})), tonumber(sub(v, {{granted}}))
    r.epoch_id, r.gone, r.id = sub(v, {{epoch}}), sub(v, {{released}}), sub(v, {{id}})
    if not (r.hold and r.last and r.expiry and r.granted and string.find(v, '^lh1 [-+] [%x-]+ %d+ %d+ %d+ [%x-]+ %w')) then
      foreign(key)
    end
    if extras ~= '-' then
      r.tombs = tonumber(string.match(extras, 't(%d+)') or 0)
      local head, tail, count, limit_there, finite_there = string.match(extras, 'q(%d+)%.(%d+)%.(%d+)%.(%d+)%.(%d+)')
      if head then
        r.head, r.tail, r.count = tonumber(head), tonumber(tail), tonumber(count)
        r.waiting_limit, r.waiting_finite = tonumber(limit_there), tonumber(finite_there)
      end
      local used, limit, finite, latest = string.match(extras, 's(%d+)%.(%d+)%.(%d+)%.(%d+)')
      if used then
        r.used, r.limit, r.finite, r.latest = tonumber(used), tonumber(limit), tonumber(finite), tonumber(latest)
      end
    end
  end
  records[key] = r
  return r
end

-- The record's time to live in ms, and whether it is a short one. It never ends before a lease. An idle record stays only to refuse
-- late copies of its ids. The rest is for the scripts of older versions: they pass a record with an exclusive holder or waiters on
-- without renewing it, and they don't read the floor, so a token that is ahead of the clock stays until the clock has passed it.
local function keep(r)
  local ends = math.max(r.expiry, r.latest, at)
  if r.count > 0 or (r.expiry > at and r.hold ~= 'r') then
    return string.format('%d', math.max({{keep}}, math.ceil((ends - at) / 1000) + 60000))
  end
  ends = math.max(ends, math.min(r.last, at + {{keep}} * 1000))
  return string.format('%d', math.max(math.ceil((ends - at) / 1000) + {{linger}}, math.ceil((r.tombs - at) / 1000))), true
end

-- No key whose record is gone had a greater token.
local function floor()
  return tonumber(try(FLOOR, 'GET', FLOOR) or '') or 0
end

local function save(r)
  local extras, ms, short = '', keep(r)
  if r.tombs > at then extras = string.format('t%d', r.tombs) end
  if r.count > 0 then
    redis.call('PEXPIRE', r.key .. ':w', ms)
    extras = extras .. string.format('q%d.%d.%d.%d.%d', r.head, r.tail, r.count, r.waiting_limit, r.waiting_finite)
  end
  if r.used > 0 then
    keep_in_use(r.key .. ':s', ms)
    keep_in_use(r.key .. ':x', ms)
    extras = extras .. string.format('s%d.%d.%d.%d', r.used, r.limit, r.finite, r.latest)
  end
  local flag = '+'
  if extras == '' then flag, extras = '-', '-' end
  local pinned = {{pinned}} and math.max(r.expiry, r.latest) > at
  -- The record may soon expire, or be evicted. A pinned floor is written in any case: it may have a time to live from before the server's policy changed.
  if {{pinned}} or (short and r.last > floor()) then
    redis.call('SET', FLOOR, string.format('%016d', math.max(r.last, floor())){{if_there}}{{in_use}})
  end
  -- With a time of grant, older versions would write their next lease in place, and keep the short time to live.
  if r.expiry <= at then r.granted = 0 end
  local text = string.format('lh1 %s %s %016d %016d %016d %s%s %s %s %s', flag, r.epoch_id, r.last, r.expiry,
    r.granted, r.gone, r.id, r.hold, extras, r.holder)
  if pinned then redis.call('SET', r.key, text) else redis.call('SET', r.key, text, 'PX', ms) end
  r.dirty = false
end

local function alone(r)
  return r.expiry > at
end

-- The record remembers its last three released ids by itself.
local function forget(r, id)
  r.gone = string.sub(r.gone, 17) .. string.sub(id, 1, 16)
  r.dirty = true
end

-- Whether the id was released here before, as far as the record remembers.
local function was_released(r, id)
  if string.find(r.gone, string.sub(id, 1, 16), 1, true) then return true end
  return r.id == id and (r.expiry == 0 or (r.hold == 'r' and r.expiry <= at))
end

local function is_buried(r, id)
  local score = r.tombs > at and redis.call('ZSCORE', r.key .. ':t', id)
  return score and tonumber(score) > at
end

-- Released, or given up.
local function is_gone(r, id)
  return was_released(r, id) or is_buried(r, id)
end

-- Writes tombstones, which last until `ends`, or else for the tombstone ttl. Ids that were given up without being the record's last
-- released one get one, so that late copies of their acquire are refused.
local function bury(r, ids, ends)
  local key = r.key .. ':t'
  ends = ends or at + {{tombstone}}
  redis.call('ZREMRANGEBYSCORE', key, '-inf', now)
  for _, id in ipairs(ids) do redis.call('ZADD', key, string.format('%d', ends), id) end
  -- Another client may remember for longer.
  r.tombs = math.max(r.tombs, ends)
  redis.call('PEXPIRE', key, string.format('%d', math.ceil((r.tombs - at) / 1000)))
  r.dirty = true
end
