-- Describes the lock on a plain key for a reply, be it a lease (see `value.lua`) or the lock of
-- another library. `value` is what `MGET` has returned for the key. That is false both for a
-- missing key and for one that is no string, such as a hash, so only `TYPE` tells those apart.
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `../mod.rs`). Names from other files:
--   ../hold.lua     hold_outlasts_lease, own_expiry, is_held
--   companions.lua  now_us
--   value.lua       LEASE_PATTERN, find_lease

-- Returns the holder in the format of `Holder::decode`: fields that are separated by tabs. Another
-- library's lock gets only a label, and the word `foreign` as its fourth field.
local function describe_holder(key, value)
  local _, _, _, _, _, holder = string.match(value or '', LEASE_PATTERN)
  if holder then return holder end

  -- Anyone who knows another library's whole value can release its lock, so reveal at most half.
  local label
  if value then
    label = string.sub(value, 1, math.min(math.floor(#value / 2), {{MAX_FOREIGN_LABEL_LEN}}))
  else
    label = redis.call('TYPE', key).ok
  end
  local printable_label = string.gsub(label, '[^\32-\126]', '?')
  return printable_label .. '\t\t\tforeign'
end

-- Returns {permits, limit, token, expiry, granted, hold, holder} as `../inspect.lua` does, or nil
-- if the key is free. The first two are 0, for exclusive. Another library's lock has empty fields.
local function describe_lease(key, value)
  if not value and redis.call('TYPE', key).ok == 'none' then return nil end

  local ttl_ms = redis.call('PTTL', key)
  local expiry = ttl_ms >= 0 and string.format('%d', now_us + ttl_ms * 1000) or ''

  local id = string.match(value or '', LEASE_PATTERN)
  if not id then return { 0, 0, '', expiry, '', '', describe_holder(key, value) } end

  local lease = find_lease(key, value, id)
  local has_holder = is_held(lease)
  if has_holder and hold_outlasts_lease(lease.hold) then
    expiry = string.format('%d', own_expiry(lease))
  end
  return {
    0, 0, lease.token, expiry, string.format('%d', lease.granted),
    has_holder and lease.hold or '{{HOLD_RELEASED}}',
    lease.holder,
  }
end
