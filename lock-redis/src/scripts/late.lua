-- Decides for `reclaim.lua` and `plain/reclaim.lua` whether a lease is reclaimed late: after its
-- key may have been granted to someone else. Its holder must then be told of the loss.

-- In a Cluster, the epoch's state can move to another key, where it opens on its own schedule.
-- `EPOCH_KEY` is then unreadable or no longer updated, and it is safer to assume an open epoch.
local function may_be_open()
  local epoch_state = redis.pcall('GET', EPOCH_KEY)
  -- An error table is true, and a missing key is false.
  if type(epoch_state) ~= 'string' then return epoch_state end

  local closed_until, written_at = string.match(epoch_state, '^%x+ %d+ (%d+) ?(%d*)$')
  return epoch_state == 'open'
    or closed_until == '0'
    or now_us - (tonumber(written_at or '') or now_us) >= {{renewal_pause}}
end

local epoch_start = tonumber(ARGV[#ARGV - 2])
local is_open = ARGV[#ARGV - 1] == '1' or may_be_open()

-- By this time the caller may have counted as absent. Another process may then be about to reclaim
-- a lease on its behalf, without knowing that it was released.
local was_absent = now_us >= epoch_start + {{renewal_pause}} + {{contact_loss_limit}}

-- `last_token` is an upper bound for the key's tokens. Tokens are times, so one from `epoch_start`
-- on means a grant in this epoch. But this server's epoch says nothing about what happened before
-- a slot migrated here, so in that case any greater token counts.
local function is_late(last_token, token, usage)
  return is_open and last_token >= epoch_start
    or usage == '{{USED_BEFORE_MIGRATION}}' and last_token > token
end
