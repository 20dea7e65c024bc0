-- A plain key under a lease: `<id> <token> <granted> <hold> - <holder>`, times in µs; `r` stands for `-` once it was released under
-- its minimum hold. Any other value is a lock of another library. Beside it, for as long as they matter: its last token, and ids that were
-- given up (`r`: released), or reclaimed late (`l`).
local LEASE = '^(%x+) (%d+) (%d+) (%d+) ([r-]) (.*)$'
local at = tonumber(now)
-- The epoch id of a client that asks for none.
local BLANK = string.rep('-', 24)

-- What stands beside a key begins with this, and lies in its Cluster slot.
local function beside(key)
  if string.find(key, '^[^{]*{[^}]+}') then return '{{prefix}}::' .. key end
  return '{{prefix}}:{' .. key .. '}'
end

-- The server counts milliseconds.
local function millis(micros)
  return math.ceil(micros / 1000)
end

-- No key whose last token is gone had a greater one.
local known_floor = nil
local function floor()
  known_floor = known_floor or redis.call('GET', FLOOR) or ''
  return known_floor
end

-- Stores the last token of a key whose lease lasts for `left` ms more. Older versions don't read the floor, so a token that is ahead of the
-- clock stays until the clock has passed it.
local function keep_token(key, token, left)
  if floor() < token then
    known_floor = token
    redis.call('SET', FLOOR, token{{if_there}}{{in_use}})
  end
  redis.call('SET', beside(key) .. ':plain', token, 'PX', math.max(left, math.min(millis(token - at), {{keep}})) + {{linger}})
end

-- Who holds it, as `Holder::decode` reads it. Of another library's value at most half: all of it is the proof of possession.
local function holder_of(key, value)
  local holder = value and select(6, string.match(value, LEASE))
  if holder then return holder end
  local shown = value and string.sub(value, 1, math.min(math.floor(#value / 2), 32)) or redis.call('TYPE', key).ok
  return string.gsub(shown, '[^\32-\126]', '?') .. '\t\t\tforeign'
end

-- The lease on the key as `inspect.lua` answers it, if there is one. That of another library has no token, and no end if it has none.
local function lease_on(key, value)
  if not value and redis.call('TYPE', key).ok == 'none' then return nil end
  local left, holder = redis.call('PTTL', key), holder_of(key, value)
  local ends = left >= 0 and string.format('%d', at + left * 1000) or ''
  local _, token, granted, hold, state = string.match(value or '', LEASE)
  if not token then return {0, 0, '', ends, '', '', holder} end
  return {0, 0, token, ends, granted, state == 'r' and 'r' or hold, holder}
end
