-- Decides how long a new epoch stays closed to new locks at least, even if it awaits no process.
-- `closed_until` is the stored part of that wait, and `opens_at` returns the whole.
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `../mod.rs`). Names from other files:
--   arguments.lua  caller
--   state.lua      server, epoch_start, closed_until

-- Holders that the server does not know need time to return. And if the previous server's clock
-- was ahead, this one has to catch up, so that tokens keep increasing.
local function prolong_quarantine()
  local earliest_end = math.max(
    epoch_start + caller.min_quarantine,
    math.min(caller.latest_time, epoch_start + {{MAX_CLOCK_WAIT}}))
  closed_until = string.format('%d', math.max(tonumber(closed_until), earliest_end))
end

-- When a closed epoch opens, if nobody is awaited.
local function opens_at()
  local follows_sentinel_failover =
    caller.failover.setup == 'sentinels' and server.may_be_successor
  if not follows_sentinel_failover then return tonumber(closed_until) end

  -- An unknown process may use the old primary until it next asks the Sentinels, or until that
  -- server becomes a replica. This wait can get shorter, so it is not stored.
  local by_sentinels = epoch_start + {{renewal_pause}} + {{confirmation_ttl}}
  local by_demotion = (caller.failover.demoted_at or math.huge) + {{shortest_quarantine}}
  return math.max(closed_until, math.min(by_sentinels, by_demotion))
end
