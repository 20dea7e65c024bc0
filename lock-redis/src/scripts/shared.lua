-- Stores the shared leases of a lock key: read locks and semaphore permits.
--
-- The key's record has only their totals, which these functions update. The details are in:
--
--   <record>:s  a hash from lease id to `<permits> <limit> <token> <granted> <hold> <holder>`
--   <record>:x  a sorted set of lease ids, scored by expiry
--
-- `limit` is the semaphore's number of permits. A read lock is one permit with the limit 0.
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua   now
--   record.lua  now_us, checked_read

-- Returns the lease without its expiry, or nil.
local function read_shared(record, id)
  local text = redis.call('HGET', record.key .. ':s', id)
  if not text then return nil end

  local permits, limit, token, granted, hold, holder =
    string.match(text, '^(%d+) (%d+) (%d+) (%d+) (%w+) (.*)$')
  return {
    permits = tonumber(permits),
    limit = tonumber(limit),
    token = tonumber(token),
    granted = tonumber(granted),
    hold = hold,
    holder = holder,
  }
end

local function write_shared(record, id, lease)
  redis.call('HSET', record.key .. ':s', id, string.format('%d %d %d %d %s %s',
    lease.permits, lease.limit, lease.token, lease.granted, lease.hold, lease.holder))
end

local function add_shared(record, id, lease, expiry)
  -- Leftovers of an earlier record are not in the totals, but would be subtracted on expiry.
  if record.held_permits == 0 then redis.call('DEL', record.key .. ':s', record.key .. ':x') end

  write_shared(record, id, lease)
  redis.call('ZADD', record.key .. ':x', string.format('%d', expiry), id)

  record.held_permits = record.held_permits + lease.permits
  if lease.limit > 0 then
    record.shared_limit, record.limited_leases = lease.limit, record.limited_leases + 1
  end
  record.shared_until, record.dirty = math.max(record.shared_until, expiry), true
end

local function remove_shared(record, id, lease)
  redis.call('HDEL', record.key .. ':s', id)
  redis.call('ZREM', record.key .. ':x', id)

  record.held_permits = record.held_permits - lease.permits
  if lease.limit > 0 then record.limited_leases = record.limited_leases - 1 end
  if record.limited_leases == 0 then record.shared_limit = 0 end
  if record.held_permits == 0 then record.shared_until = 0 end
  record.dirty = true
end

-- Removes the expired shared leases. No script runs when a lease expires, so each operation calls
-- this before it relies on the totals.
local function remove_expired_shared(record)
  if record.held_permits == 0 then return end

  -- All have expired. Resetting everything also repairs totals that no longer match the sets.
  if record.shared_until <= now_us then
    redis.call('DEL', record.key .. ':s', record.key .. ':x')
    record.held_permits, record.shared_limit, record.limited_leases = 0, 0, 0
    record.shared_until, record.dirty = 0, true
    return
  end

  local expiries_key = record.key .. ':x'
  local expired_ids = checked_read(expiries_key, 'ZRANGEBYSCORE', expiries_key, '-inf', now)
  for _, id in ipairs(expired_ids) do
    local lease = read_shared(record, id)
    if lease then remove_shared(record, id, lease) end
  end
end

-- Called when a shared lease ends early, so that the record is not kept longer than needed.
local function update_shared_until(record)
  local last_entry = redis.call('ZRANGE', record.key .. ':x', -1, -1, 'WITHSCORES')
  record.shared_until, record.dirty = tonumber(last_entry[2]) or record.shared_until, true
end
