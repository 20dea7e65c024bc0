-- Reads and writes the record: the Redis string that holds the state of one lock key. Scripts call
-- `load_record`, change the table that it returns, and end with `save_record`.
--
-- The record is a single string, so that no part of it can expire before another:
--
--   lh1 <flag> <epoch> <token> <expiry> <granted> <released><id> <hold> <extras> <holder>
--
--   flag      `+` if there are extras, otherwise `-`
--   epoch     the id of the epoch in which it was last used (see `server.lua`), or dashes
--   token     the key's latest fencing token
--   expiry    until when the exclusive lease blocks the key, or 0 once it is released
--   granted   when that lease was granted
--   released  the first half of the three ids that were released before `id`, newest last
--   id        the id of the exclusive lease, which stays after its release
--   hold      its minimum hold (see `hold.lua`)
--   extras    `-`, or the totals of tombstones, waiters and shared leases, which have other keys:
--               t<latest expiry>                                    `<record>:t` (`tombstones.lua`)
--               q<head>.<tail>.<waiters>.<limit>.<limited waiters>  `<record>:w` (`queue.lua`)
--               s<permits>.<limit>.<limited leases>.<latest expiry> `:s` and `:x` (`shared.lua`)
--   holder    a description of the exclusive holder, for people
--
-- The columns before `hold` have fixed widths. `{{token}}` expands to the first and last index of
-- that column, and `{{first hold}}` to one index (see `columns.rs`).
--
-- Tokens come from the clock. To keep them increasing when it steps back, the token floor is a
-- Redis key that is at least the last token of every deleted record. `save_record` raises it.
--
-- `{{pinned}}` is true if the server may evict keys that have a TTL. Keys in use then get none.
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua     now
--   lifetime.lua  keep_in_use
--   builder.rs    floor_key

local now_us = tonumber(now)

local NO_ID = '{{NO_ID}}'
local NO_EPOCH = string.sub(NO_ID, 1, {{EPOCH_ID_LEN}})
local NO_RELEASED_IDS = NO_ID .. string.sub(NO_ID, 1, {{SHORT_ID_LEN}})

-- Each record is parsed only once per script. The index is its Redis key.
local loaded_records = {}
-- The token floor, which `next_token` (`lease.lua`) and `ensure_floor` (`epoch.lua`) cache here.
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

-- Returns the parsed record, or an empty one. Code that changes it sets `dirty`.
local function load_record(key)
  if loaded_records[key] then return loaded_records[key] end

  local record = {
    key = key,
    last_token = 0,
    epoch_id = NO_EPOCH,
    released_ids = NO_RELEASED_IDS,
    -- The exclusive lease.
    id = NO_ID, expiry = 0, granted = 0, hold = '0', holder = '',
    -- When the last tombstone expires.
    tombstones_until = 0,
    -- The queue's first and last position, and the number of waiters.
    head = 1, tail = 0, waiter_count = 0,
    -- The semaphore limit that waiters ask for, and how many waiters ask for one.
    waiter_limit = 0, limited_waiters = 0,
    -- The permits that shared leases hold.
    held_permits = 0,
    -- The semaphore limit of the shared leases (0 for none), and how many of them have one.
    shared_limit = 0, limited_leases = 0,
    -- When the last shared lease expires.
    shared_until = 0,
  }

  local stored = checked_read(key, 'GET', key)
  if not stored then
    loaded_records[key] = record
    return record
  end

  local sub = string.sub
  record.epoch_id = sub(stored, {{epoch}})
  record.last_token = tonumber(sub(stored, {{token}}))
  record.expiry = tonumber(sub(stored, {{expiry}}))
  record.granted = tonumber(sub(stored, {{granted}}))
  record.released_ids = sub(stored, {{released}})
  record.id = sub(stored, {{id}})
  local extras
  record.hold, extras, record.holder = string.match(stored, '^(%w+) (%S+) (.*)$', {{first hold}})

  local is_well_formed = record.hold and record.last_token and record.expiry and record.granted
    and string.find(stored, '^{{MAGIC}} [-+] [%x-]+ %d+ %d+ %d+ [%x-]+ %w')
  if not is_well_formed then fail_as_foreign(key) end

  if extras ~= '{{NO_EXTRAS}}' then
    record.tombstones_until = tonumber(string.match(extras, 't(%d+)') or 0)

    local head, tail, waiter_count, waiter_limit, limited_waiters =
      string.match(extras, 'q(%d+)%.(%d+)%.(%d+)%.(%d+)%.(%d+)')
    if head then
      record.head, record.tail = tonumber(head), tonumber(tail)
      record.waiter_count = tonumber(waiter_count)
      record.waiter_limit = tonumber(waiter_limit)
      record.limited_waiters = tonumber(limited_waiters)
    end

    local held_permits, shared_limit, limited_leases, shared_until =
      string.match(extras, 's(%d+)%.(%d+)%.(%d+)%.(%d+)')
    if held_permits then
      record.held_permits = tonumber(held_permits)
      record.shared_limit = tonumber(shared_limit)
      record.limited_leases = tonumber(limited_leases)
      record.shared_until = tonumber(shared_until)
    end
  end

  loaded_records[key] = record
  return record
end

-- Returns the record's Redis TTL, and whether that is the short TTL of an idle record. The TTL only
-- collects garbage: it never ends before a lease does.
local function record_ttl_ms(record)
  local needed_until = math.max(record.expiry, record.shared_until, now_us)

  -- Other scripts may hand a record that is in use to the next holder without renewing its TTL.
  local has_holder = record.expiry > now_us and record.hold ~= '{{HOLD_RELEASED}}'
  if record.waiter_count > 0 or has_holder then
    local needed_ms = math.ceil((needed_until - now_us) / 1000) + {{RECORD_MARGIN_MS}}
    return string.format('%d', math.max({{long_ttl_ms}}, needed_ms)), false
  end

  -- An idle record stays only to reject delayed duplicates of its requests. If its token is ahead
  -- of the clock, it also stays until the clock catches up, for clients that ignore the floor.
  local token_needed_until = math.min(record.last_token, now_us + {{long_ttl_ms}} * 1000)
  needed_until = math.max(needed_until, token_needed_until)
  local ttl_ms = math.max(
    math.ceil((needed_until - now_us) / 1000) + {{idle_ttl_ms}},
    math.ceil((record.tombstones_until - now_us) / 1000))
  return string.format('%d', ttl_ms), true
end

-- Reads the token floor from the server, bypassing the cache. A missing floor counts as 0.
local function read_floor()
  return tonumber(checked_read(floor_key, 'GET', floor_key) or '') or 0
end

-- Writes the record, renews the TTLs of its queue and shared leases, and may raise the token floor.
local function save_record(record)
  local extras = ''
  local ttl_ms, has_short_ttl = record_ttl_ms(record)

  if record.tombstones_until > now_us then
    extras = string.format('t%d', record.tombstones_until)
  end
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

  -- The record may soon expire or be evicted, so the floor must first be raised to its token. If
  -- keys get no TTL, it is always written, to remove one from before the eviction policy changed.
  if {{pinned}} or (has_short_ttl and record.last_token > read_floor()) then
    local floor = string.format('%016d', math.max(record.last_token, read_floor()))
    -- The placeholders append `XX` and `PX <ms>`, where the settings call for them.
    redis.call('SET', floor_key, floor{{xx_option}}{{ttl_option}})
  end

  -- A free record must have no grant time. In the stored format, other clients may take
  -- a grant time to mean that the record has the long TTL, and write a lease without setting one.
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
