-- Reads and writes the record of a lock key, and its tombstones.
--
-- The record is a single string, so that no part of it can expire before another:
--
--   lh1 <flag> <epoch> <token> <expiry> <granted> <released><id> <hold> <extras> <holder>
--
--   flag      `+` if there are extras, otherwise `-`
--   epoch     an epoch id (see `epoch.lua`), or dashes
--   token     the key's latest fencing token
--   expiry    until when the exclusive lease blocks the key, or 0 once it is released
--   granted   when it was granted
--   released  the first half of the three ids that were released before `id`, newest last
--   id        the id of the exclusive lease, which stays after its release
--   hold      its minimum hold (see `hold.lua`)
--   extras    `-`, or any of the following, each of which says that other Redis keys are in use:
--               t<latest expiry>                                    tombstones in `:t`
--               q<head>.<tail>.<waiters>.<limit>.<limited waiters>  a queue in `:w`
--               s<permits>.<limit>.<limited leases>.<latest expiry> shared leases in `:s` and `:x`
--   holder    a description of the exclusive holder, for people
--
-- The columns before `hold` have fixed widths (see `columns.rs`), so fast paths need not parse.

-- `now` as a number.
local now_us = tonumber(now)

local NO_ID = '{{NO_ID}}'
local NO_EPOCH = string.sub(NO_ID, 1, {{EPOCH_ID_LEN}})
local NO_RELEASED_IDS = NO_ID .. string.sub(NO_ID, 1, {{SHORT_ID_LEN}})

local loaded_records = {}
local cached_floor = nil

-- A value that we did not write belongs to another application, and must be left alone.
local function fail_as_foreign(key)
  error('FOREIGN ' .. key, 0)
end

-- Runs a command that reads `key`. Unlike WRONGTYPE, the error for a foreign type names the key.
local function checked_read(key, ...)
  local reply = redis.pcall(...)
  if type(reply) == 'table' and reply.err then
    if string.find(reply.err, 'WRONGTYPE', 1, true) then fail_as_foreign(key) end
    error(reply.err, 0)
  end
  return reply
end

-- Returns the parsed record, or an empty one. Whoever changes it sets `dirty`, and saves it later.
local function load_record(key)
  if loaded_records[key] then return loaded_records[key] end

  local record = {
    key = key,
    -- The latest fencing token.
    last_token = 0,
    epoch_id = NO_EPOCH,
    -- The `released` column.
    released_ids = NO_RELEASED_IDS,
    -- The exclusive lease.
    id = NO_ID, expiry = 0, granted = 0, hold = '0', holder = '',
    -- When the last tombstone expires.
    tombstones_until = 0,
    -- The queue's first and last position, and the number of waiters.
    head = 1, tail = 0, waiter_count = 0,
    -- The semaphore limit that waiters ask for, and how many of them do.
    waiter_limit = 0, limited_waiters = 0,
    -- The permits that shared leases hold.
    held_permits = 0,
    -- Their semaphore limit (0 for none), and how many of them have it.
    shared_limit = 0, limited_leases = 0,
    -- When the last shared lease expires.
    shared_until = 0,
  }

  local stored = checked_read(key, 'GET', key)
  if stored then
    local sub = string.sub
    local extras
    record.hold, extras, record.holder = string.match(stored, '^(%w+) (%S+) (.*)$', {{first hold}})
    record.last_token, record.expiry, record.granted =
      tonumber(sub(stored, {{token}})),
      tonumber(sub(stored, {{expiry}})),
      tonumber(sub(stored, {{granted}}))
    record.epoch_id, record.released_ids, record.id =
      sub(stored, {{epoch}}), sub(stored, {{released}}), sub(stored, {{id}})

    if not (record.hold and record.last_token and record.expiry and record.granted
      and string.find(stored, '^{{MAGIC}} [-+] [%x-]+ %d+ %d+ %d+ [%x-]+ %w'))
    then
      fail_as_foreign(key)
    end

    if extras ~= '{{NO_EXTRAS}}' then
      record.tombstones_until = tonumber(string.match(extras, 't(%d+)') or 0)

      local head, tail, count, waiting_limit, limited_waiters =
        string.match(extras, 'q(%d+)%.(%d+)%.(%d+)%.(%d+)%.(%d+)')
      if head then
        record.head, record.tail, record.waiter_count = tonumber(head), tonumber(tail), tonumber(count)
        record.waiter_limit, record.limited_waiters =
          tonumber(waiting_limit), tonumber(limited_waiters)
      end

      local permits, limit, limited_leases, latest_expiry =
        string.match(extras, 's(%d+)%.(%d+)%.(%d+)%.(%d+)')
      if permits then
        record.held_permits, record.shared_limit, record.limited_leases, record.shared_until =
          tonumber(permits), tonumber(limit), tonumber(limited_leases), tonumber(latest_expiry)
      end
    end
  end

  loaded_records[key] = record
  return record
end

-- Returns the record's Redis TTL, and whether it is a short one. That TTL only collects garbage:
-- it never ends before a lease does.
local function record_ttl_ms(record)
  local needed_until = math.max(record.expiry, record.shared_until, now_us)

  -- The format lets a script pass such a record to the next holder without renewing its TTL.
  if record.waiter_count > 0 or (record.expiry > now_us and record.hold ~= '{{HOLD_RELEASED}}') then
    return string.format('%d', math.max(
      {{long_ttl_ms}},
      math.ceil((needed_until - now_us) / 1000) + {{RECORD_MARGIN_MS}}))
  end

  -- An idle record stays only to reject delayed duplicates of its requests. But the format does
  -- not require a reader to use the floor, so a token also stays until the clock passes it.
  needed_until = math.max(needed_until, math.min(record.last_token, now_us + {{long_ttl_ms}} * 1000))
  return string.format('%d', math.max(
    math.ceil((needed_until - now_us) / 1000) + {{idle_ttl_ms}},
    math.ceil((record.tombstones_until - now_us) / 1000))), true
end

-- The token floor is at least the last token of every record that has been deleted. Tokens come
-- from the clock, and the floor keeps them increasing when the clock steps back.
local function read_floor()
  return tonumber(checked_read(FLOOR_KEY, 'GET', FLOOR_KEY) or '') or 0
end

local function save_record(record)
  local extras = ''
  local ttl_ms, has_short_ttl = record_ttl_ms(record)

  if record.tombstones_until > now_us then extras = string.format('t%d', record.tombstones_until) end
  if record.waiter_count > 0 then
    redis.call('PEXPIRE', record.key .. ':w', ttl_ms)
    extras = extras .. string.format('q%d.%d.%d.%d.%d',
      record.head, record.tail, record.waiter_count, record.waiter_limit, record.limited_waiters)
  end
  if record.held_permits > 0 then
    keep_in_use(record.key .. ':s', ttl_ms)
    keep_in_use(record.key .. ':x', ttl_ms)
    extras = extras .. string.format('s%d.%d.%d.%d',
      record.held_permits, record.shared_limit, record.limited_leases, record.shared_until)
  end

  local flag = '{{HAS_EXTRAS}}'
  if extras == '' then flag, extras = '{{NO_EXTRAS}}', '{{NO_EXTRAS}}' end
  local is_pinned = {{pinned}} and math.max(record.expiry, record.shared_until) > now_us

  -- The record may soon expire or be evicted, so the floor must cover its token first. A pinned
  -- floor is always written, since it may have a TTL from before the eviction policy changed.
  if {{pinned}} or (has_short_ttl and record.last_token > read_floor()) then
    redis.call('SET', FLOOR_KEY,
      string.format('%016d', math.max(record.last_token, read_floor())){{xx_option}}{{ttl_option}})
  end

  -- The format lets a script overwrite a record with a grant time in place, so that the next
  -- lease would inherit the short TTL.
  if record.expiry <= now_us then record.granted = 0 end

  local text = string.format('{{MAGIC}} %s %s %016d %016d %016d %s%s %s %s %s',
    flag, record.epoch_id, record.last_token, record.expiry, record.granted,
    record.released_ids, record.id, record.hold, extras, record.holder)
  if is_pinned then
    redis.call('SET', record.key, text)
  else
    redis.call('SET', record.key, text, 'PX', ttl_ms)
  end
  record.dirty = false
end

local function has_exclusive_lease(record)
  return record.expiry > now_us
end

-- Adds an id to the `released` column, which drops the oldest. That is cheaper than a tombstone.
local function remember_released(record, id)
  record.released_ids = string.sub(record.released_ids, {{SHORT_ID_LEN}} + 1) .. string.sub(id, 1, {{SHORT_ID_LEN}})
  record.dirty = true
end

-- Whether the id is one of the last few that were released.
local function was_released(record, id)
  if string.find(record.released_ids, string.sub(id, 1, {{SHORT_ID_LEN}}), 1, true) then return true end
  return record.id == id
    and (record.expiry == 0 or (record.hold == '{{HOLD_RELEASED}}' and record.expiry <= now_us))
end

-- Tombstones are the members of the sorted set `:t`, scored by expiry:
--
--   <id>          the id was given up, so a delayed duplicate of its acquire must be rejected
--   revoked <id>  the lease was revoked, and must not be reclaimed
--   late <id>     the lease was reclaimed too late (see `late.lua`)
--   <channel>     the ticket for all waiters of one process (see `queue.lua`)
local function has_tombstone(record, member)
  local expiry = record.tombstones_until > now_us and redis.call('ZSCORE', record.key .. ':t', member)
  return expiry and tonumber(expiry) > now_us
end

-- Whether the id was released or given up. Nobody would release a new lease with that id.
local function is_retired(record, id)
  return was_released(record, id) or has_tombstone(record, id)
end

local function add_tombstones(record, members, expiry)
  local key = record.key .. ':t'
  expiry = expiry or now_us + {{tombstone_ttl}}

  redis.call('ZREMRANGEBYSCORE', key, '-inf', now)
  for _, member in ipairs(members) do
    redis.call('ZADD', key, string.format('%d', expiry), member)
  end

  -- Another client may use a longer tombstone TTL.
  record.tombstones_until = math.max(record.tombstones_until, expiry)
  redis.call('PEXPIRE', key, string.format('%d', math.ceil((record.tombstones_until - now_us) / 1000)))
  record.dirty = true
end
