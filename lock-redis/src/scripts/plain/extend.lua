-- Called and answered as the `extend.lua` of records.
local reply, values = {now}, redis.call('MGET', unpack(KEYS))
for i, key in ipairs(KEYS) do
  local id, token, _, _, state = string.match(values[i] or '', LEASE)
  local extended = id == ARGV[2 * i - 1] and state == '-'
  if extended then
    local left = math.max(millis(ARGV[2 * i]), redis.call('PTTL', key))
    redis.call('PEXPIRE', key, left)
    -- The last token outlives every lease, however long that is kept alive.
    keep_token(key, token, left)
  end
  reply[i + 1] = extended and 1 or 0
end
return reply
