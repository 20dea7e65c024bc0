-- Releases a lease on a plain key that the calling process does not track. Keys, arguments and
-- replies are those of `../release_untracked.lua`.

local function release()
{{release}}
end

-- `release.lua` has another meaning for this argument.
local channel = table.remove(ARGV, 4)
local key, id = KEYS[1], string.sub(ARGV[1], 1, {{ID_LEN}})
local tombstone_key = companion_prefix(key) .. ':gone:' .. id
local ban_margin_ms = to_ms({{max_prepublished_ttl}} + {{tombstone_ttl}})

-- The tombstone makes reclaims fail. If it outlasts its usual TTL, an earlier attempt has ended the
-- lease, or a minimum hold is left.
local ban_ms = redis.call('PTTL', tombstone_key)
local lease = find_lease(key, redis.call('MGET', key)[1], id)
local has_holder = is_held(lease)
if has_holder then ban_ms = redis.call('PTTL', key) + ban_margin_ms end

local reply = release()
if type(reply) ~= 'table' then reply = { {{RELEASE_DONE}}, now } end
if has_holder then announce_revocation(channel, id) end

if ban_ms > redis.call('PTTL', tombstone_key) then
  redis.call('PEXPIRE', tombstone_key, ban_ms)
  if has_holder or (not lease and reply[1] == {{RELEASE_ALREADY_DONE}}) then
    reply[3] = math.max(ban_ms - ban_margin_ms, 0) * 1000
  end
elseif #ARGV[2] > {{EPOCH_ID_LEN}} + 1 and reply[1] == {{RELEASE_LOST}} then
  -- In a quarantine, the lease may not have been reclaimed yet.
  redis.call('PEXPIRE', tombstone_key, to_ms({{unlisted_limit}} + {{tombstone_ttl}}))
end
return reply
