-- The fast path of `extend.lua`. It overwrites the expiry of a live exclusive lease that has no
-- minimum hold, in a record without extras (no waiters or tombstones). It replies if that covers
-- all leases. Otherwise `extend.lua` runs next, and skips the keys that are now false in `KEYS`.
--
-- Lease i has the record `KEYS[i]`, the id `ARGV[2i - 1]` and the new TTL `ARGV[2i]`.
--
-- See `record.lua` for the format: `{{expiry}}` expands to the first and last index of that column,
-- and `{{first id}}` to one index. Times have a fixed width, and are compared as strings.
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua  now

do
  local try_call, sub = redis.pcall, string.sub
  local reply = { now }
  local unhandled_count = #KEYS
  local ttl, is_ttl_short_enough, new_expiry

  for i = 1, #KEYS do
    local key = KEYS[i]
    local stored = try_call('GET', key)

    -- Most leases of a batch have the same TTL, so the formatted expiry is reused.
    if ARGV[2 * i] ~= ttl then
      ttl = ARGV[2 * i]
      -- The record must outlive the lease, and `PEXPIRE` below gives it a fixed Redis TTL.
      is_ttl_short_enough = tonumber(ttl) <= {{max_fast_ttl}}
      if is_ttl_short_enough then new_expiry = string.format('%016d', now + ttl) end
    end

    -- One comparison covers the columns `<id> <hold> <extras> `, which must be `<id> 0 - `.
    local is_simple_lease = is_ttl_short_enough and stored and not stored.err
      and sub(stored, {{first id}}, {{first hold + 3}}) == ARGV[2 * i - 1] .. ' 0 {{NO_EXTRAS}} '
    local old_expiry = is_simple_lease and sub(stored, {{expiry}})

    -- The lease must be live, and must not get shorter.
    if is_simple_lease and old_expiry > now and old_expiry <= new_expiry then
      local is_extended

      -- If the server may evict keys that have a TTL, the record must have none. `SET` removes it.
      if {{pinned}} then
        local new_record =
          sub(stored, 1, {{first expiry - 1}}) .. new_expiry .. sub(stored, {{last expiry + 1}})
        is_extended = try_call('SET', key, new_record).ok
      end

      -- Otherwise, or if that has failed, overwrite only the expiry, and renew the record's TTL.
      -- The offset of `SETRANGE` starts at 0, and its result is the record's length.
      if not is_extended then
        is_extended = try_call('SETRANGE', key, '{{first expiry - 1}}', new_expiry) == #stored
          and try_call('PEXPIRE', key, '{{long_ttl_ms}}') == 1
      end

      if is_extended then
        KEYS[i], reply[i + 1] = false, {{EXTEND_DONE}}
        unhandled_count = unhandled_count - 1
      end
    end
  end

  if unhandled_count == 0 then return reply end
end
