-- Keeps registry entries from expiring during the time that nobody has seen.
--
-- The newest registry that a new epoch gets, from its own data or from a copy, is older than the
-- data loss. A process in it may have renewed its entry in between. Every entry therefore lasts
-- longer by that time, the lag, which shrinks whenever a newer registry arrives. The stored
-- expiries don't include it, so a registry that has a lag counts as that much older in the next
-- epoch.
--
-- The last process to die leaves an entry that no heartbeat removes. So that it does not delay a
-- restart hours later, a registry from long before that restart has no lag.
--
-- This uses one field of `manifests_key`, which only counts in the epoch that it names:
--
--   lag  `<epoch start> <server start if that was the loss, or 0> <time of the newest registry>`

local server_start, newest_registry = 0, 0
-- The latest possible time of the data loss, and the lag. Both are 0 in an open epoch.
local lost_at, lag = 0, 0

-- When the server's process started, give or take a second. Nil if the server hides that.
local function read_start_time()
  local uptime_seconds = not {{stored_epoch_id}}
    and string.match(redis.call('INFO', 'server'), 'uptime_in_seconds:(%d+)')
  return uptime_seconds and now_us - uptime_seconds * 1000000 or nil
end

local function compute_lag(start)
  lost_at = server_start > 0 and server_start or tonumber(start)
  lag = newest_registry > 0 and math.max(lost_at - newest_registry, 0) or 0

  -- `server_start` can't tell, because a restarted server may look promoted.
  if lag > {{max_restart_lag}} and newest_registry < (read_start_time() or 0) + 1000000 then
    lag = 0
  end
end

local function load_lag(start)
  local stored_start, stored_newest = string.match(redis.call('HGET', manifests_key, 'lag') or '',
    '^' .. start .. ' (%d+) (%d+)$')
  server_start, newest_registry = tonumber(stored_start or 0), tonumber(stored_newest or 0)
  compute_lag(start)
end

-- Records a registry that was current at the time `seen`, when it had a lag of `earlier_lag`.
local function record_registry(seen, earlier_lag)
  -- It may come from an old primary, from a clock that was ahead, or from this epoch itself.
  local time = math.min(seen, tonumber(epoch_start)) - earlier_lag
  -- If it was current while this server was running, the data was lost at an unknown later time.
  local start = seen < server_start and server_start or 0
  local has_changed = time > newest_registry or start ~= server_start

  server_start, newest_registry = start, math.max(newest_registry, time)
  compute_lag(epoch_start)
  if has_changed then
    redis.call('HSET', manifests_key, 'lag',
      string.format('%s %d %d', epoch_start, server_start, newest_registry))
  end
end

-- Begins the lag of a new epoch with its surviving registry.
local function begin_lag(seen, earlier_lag)
  -- The time of a promotion is unknown, and so is that of a hidden restart.
  server_start, newest_registry = not server.may_be_successor and read_start_time() or 0, 0
  record_registry(seen, earlier_lag)
end

local function record_copy_age()
  local age, copy_lag = string.match(caller.copy_age, '^(%d+) (%d+)$')
  if age then record_registry(now_us - age, tonumber(copy_lag)) end
end

-- When an entry with this stored expiry ends.
local function with_lag(expiry)
  return math.max(tonumber(expiry), math.min(expiry + lag, lost_at + {{unlisted_limit}}))
end

-- The lag that was in effect at this time. After the limit, no unlisted lease is left.
local function lag_at(time)
  return time < lost_at + {{unlisted_limit}} and lag or 0
end

-- The latest stored expiry of an entry that has ended.
local function expired_until()
  return now_us - lag_at(now_us)
end
