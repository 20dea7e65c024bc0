-- Tells `reclaim.lua` and `plain/reclaim.lua` whether a lease is reclaimed late (`is_late`), and
-- whether its process is so late that others may have reclaimed for it (`may_have_been_absent`).
--
-- A data loss begins a new epoch, which is closed to new locks while holders reclaim (store again)
-- their leases. A lease is late if the epoch has opened and may have granted its key to someone
-- else. Its holder must then be told of the loss.
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   record.lua or plain/companions.lua  now_us
--   builder.rs                          EPOCH_KEY

-- Reads the epoch's state: `<epoch id> <start> <closed until, or 0>`, in a Cluster followed by the
-- time of the write. An operator may also set it to `open`.
--
-- In a Cluster, the state can move to another key, where it opens on its own schedule. `EPOCH_KEY`
-- is then unreadable or no longer updated, and it is safer to assume an open epoch.
local function may_be_open()
  local epoch_state = redis.pcall('GET', EPOCH_KEY)
  if not epoch_state then return false end
  -- A failed read yields an error table.
  if type(epoch_state) ~= 'string' then return true end

  local closed_until, written_at = string.match(epoch_state, '^%x+ %d+ (%d+) ?(%d*)$')
  if epoch_state == 'open' or closed_until == '0' then return true end

  -- Heartbeats keep rewriting a closed state, so one that is a second (`renewal_pause`) old may
  -- have been abandoned. Outside a Cluster, the state has no time and can't move.
  local written_us = tonumber(written_at or '')
  return written_us ~= nil and now_us - written_us >= {{renewal_pause}}
end

-- The script's last three arguments are the epoch's start, '1' if the client knows that the epoch
-- is open, and the epoch id.
local epoch_start = tonumber(ARGV[#ARGV - 2])
local counts_as_open = ARGV[#ARGV - 1] == '1' or may_be_open()

-- Whether the caller comes so late that it may have counted as absent. The reclaim scripts then
-- leave a tombstone for each release, or another process might restore that lease on its behalf.
local may_have_been_absent = now_us >= epoch_start + {{renewal_pause}} + {{contact_loss_limit}}

-- `token` is that of the reclaimed lease, and `last_token` an upper bound for the key's tokens.
-- `usage` says when the holder has last relied on the lease.
local function is_late(last_token, token, usage)
  -- Tokens are times, so one from `epoch_start` on means a grant in this epoch.
  if counts_as_open and last_token >= epoch_start then return true end

  -- If the key's Cluster slot has migrated here, this server's epoch says nothing about the time
  -- before. Any greater token may then be another holder's.
  return usage == '{{USED_BEFORE_MIGRATION}}' and last_token > token
end
