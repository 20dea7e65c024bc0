-- Called and answered as the `reclaim.lua` of records. A lease that the server has forgotten comes
-- back, unless another library holds the key or a newer lease was granted since. Older leases were
-- over before it was granted, so it replaces them, and its release ends them.
local reply = {now}
for i, key in ipairs(KEYS) do
  local id, hold, holder = string.match(ARGV[3 * i - 2], '^(%x+) (%d+) %- (.*)$')
  local token, left, age, state, used = string.match(ARGV[3 * i - 1], '^(%d+) (%d+) (%d+) ([rxu-]) ([012])$')
  local last, gone = beside(key) .. ':plain', beside(key) .. ':gone:' .. id
  local seen = redis.call('MGET', key, last, gone)
  token, left = string.format('%016d', token), math.max(millis(left), 1)
  local known, its_token, _, _, its_state = string.match(seen[1] or '', LEASE)
  -- As `has_new_lease` for records: an old primary may have given out a greater token.
  local older = known and known ~= id and its_token < token
    and ({{stored_epoch_id}} or not open or tonumber(its_token) < since)
  if older then redis.call('DEL', key) end
  local free = (older or not seen[1]) and (seen[2] or '') <= token
  local done, late = false, used ~= '0' and (seen[3] == 'l'
    or known ~= id and is_late(math.max(tonumber(seen[2] or 0), tonumber(floor()) or 0), tonumber(token), used))
  if state == 'x' or state == 'u' then
    local live = known == id and its_state == '-'
    if live then redis.call('DEL', key) end
    done = live or older or (free and state == 'u' and not seen[3])
    if done then redis.call('SET', gone, late and 'l' or 'r', 'PX', millis({{tombstone}})) end
    if state == 'x' and was_absent and not (done or seen[3]) then redis.call('SET', gone, '-', 'PX', millis({{tombstone}})) end
    left = 0
  elseif known == id and its_state == '-' and state == '-' then
    left = math.max(left, redis.call('PTTL', key))
    done = redis.call('PEXPIRE', key, left)
  elseif (known == id and state == 'r') or (free and not (seen[3] and state == '-')) then
    local value = table.concat({id, token, string.format('%016d', at - age), hold, state, holder}, ' ')
    if known == id then redis.call('DEL', key) end
    done = redis.call('SET', key, value, 'NX', 'PX', left)
    if done and state == 'r' then redis.call('SET', gone, 'r', 'PX', left + millis({{tombstone}})) end
    if done and late then redis.call('SET', gone, 'l', 'PX', left) end
  end
  if done then keep_token(key, (seen[2] or '') > token and seen[2] or token, left) end
  -- Its work had ended before this epoch granted the key to another, so its release counts as done.
  if not (done or seen[3]) and used == '0' and state ~= 'x' and tonumber(token) < since and tonumber(seen[2] or 0) >= since then
    redis.call('SET', gone, 'r', 'PX', millis({{tombstone}}))
  end
  -- A release may have been done by an earlier copy.
  reply[i + 1] = done and (late and 2 or 1) or (state == 'u' and seen[3] == 'r' and 1 or 0)
end
return reply
