-- Remembers the lease ids that have ended, so that a delayed request can't bring a lease back.
--
-- The record's `released` column has the last few released ids, which costs no extra command. Other
-- ids get a tombstone: a member of the sorted set `<record>:t`, scored by its expiry. That set has
-- two kinds of tombstones, and two kinds of markers, which don't mean that anything has ended:
--
--   <id>          the id has ended, so a delayed duplicate of its acquire must be rejected
--   revoked <id>  the lease was revoked, and must not be reclaimed (restored after a data loss)
--   late <id>     a marker: the lease was reclaimed after its key may have had another holder
--   <channel>     a marker: the waiters of the process with this channel are still alive
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua   now
--   record.lua  now_us

-- Appends the first half of an id to the `released` column, and drops the oldest one.
local function remember_released(record, id)
  record.released_ids =
    string.sub(record.released_ids, {{SHORT_ID_LEN}} + 1) .. string.sub(id, 1, {{SHORT_ID_LEN}})
  record.dirty = true
end

-- Whether the id is one of the last few that were released.
local function was_released(record, id)
  local short_id = string.sub(id, 1, {{SHORT_ID_LEN}})
  if string.find(record.released_ids, short_id, 1, true) then return true end

  -- The latest exclusive lease is not in that column yet, but still in the record. A release has
  -- either zeroed its expiry, or left a minimum hold, which must be over by now.
  if record.id ~= id then return false end
  return record.expiry == 0 or (record.hold == '{{HOLD_RELEASED}}' and record.expiry <= now_us)
end

local function has_tombstone(record, member)
  local expiry = record.tombstones_until > now_us
    and redis.call('ZSCORE', record.key .. ':t', member)
  return expiry and tonumber(expiry) > now_us
end

-- Whether the id was released or has a tombstone. It must not be granted again, since its client
-- would never release that lease.
local function is_retired(record, id)
  return was_released(record, id) or has_tombstone(record, id)
end

-- Stores tombstones until `expiry`, or by default for the `tombstone_ttl` setting.
local function add_tombstones(record, members, expiry)
  local key = record.key .. ':t'
  expiry = expiry or now_us + {{tombstone_ttl}}

  redis.call('ZREMRANGEBYSCORE', key, '-inf', now)
  for _, member in ipairs(members) do
    redis.call('ZADD', key, string.format('%d', expiry), member)
  end

  -- The set must outlive all its members, and an earlier one may have a later expiry.
  record.tombstones_until = math.max(record.tombstones_until, expiry)
  local ttl_ms = math.ceil((record.tombstones_until - now_us) / 1000)
  redis.call('PEXPIRE', key, string.format('%d', ttl_ms))
  record.dirty = true
end

-- Markers are stored just like tombstones.
local has_marker, add_markers = has_tombstone, add_tombstones
