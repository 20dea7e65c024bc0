-- The fast path of `extend.lua`, with the same keys, arguments and reply. It overwrites the expiry
-- of a live exclusive lease that has no minimum hold and no extras. Keys that it has handled become
-- false in `KEYS`, and the rest fall through.
do
  local try_call, sub = redis.pcall, string.sub
  local reply = { now }
  local remaining = #KEYS
  local ttl, new_expiry

  for i = 1, #KEYS do
    local key = KEYS[i]
    local stored = try_call('GET', key)

    -- Most leases of a batch have the same TTL, so the formatted expiry is reused.
    if ARGV[2 * i] ~= ttl then
      ttl = ARGV[2 * i]
      new_expiry = tonumber(ttl) <= {{max_fast_ttl}} and string.format('%016d', now + ttl)
    end

    -- One comparison covers the id, the minimum hold and the extras.
    if new_expiry and stored and not stored.err
      and sub(stored, {{first id}}, {{first hold + 3}}) == ARGV[2 * i - 1] .. ' 0 {{NO_EXTRAS}} '
    then
      local old_expiry = sub(stored, {{expiry}})
      if old_expiry > now and old_expiry <= new_expiry and (
        -- A pinned record must have no TTL, and `SET` removes one.
        {{pinned}} and try_call('SET', key,
          sub(stored, 1, {{first expiry - 1}}) .. new_expiry .. sub(stored, {{last expiry + 1}})).ok
        or try_call('SETRANGE', key, '{{first expiry - 1}}', new_expiry) == #stored
          and try_call('PEXPIRE', key, '{{long_ttl_ms}}') == 1
      ) then
        KEYS[i], reply[i + 1], remaining = false, {{EXTEND_DONE}}, remaining - 1
      end
    end
  end

  if remaining == 0 then return reply end
end
