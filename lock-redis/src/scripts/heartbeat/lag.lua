-- Keeps the registry's entries from expiring too early after a data loss.
--
-- The registry lists the processes that may hold leases, each with an expiry. After a restart,
-- failover or flush, a new epoch gets it from the server's surviving data or from a client's copy.
-- Even the newest of those is older than the loss, and a process may have renewed its entry in
-- between. So every entry lasts longer by that gap, the lag:
--
--   lag = time of the data loss - time of the newest known registry
--
-- The lag shrinks when a newer copy arrives. It is never added to the stored expiries. So if yet
-- another epoch begins, that one has to treat this registry as older by this epoch's lag.
--
-- One field of `manifests_key` has the inputs, and only counts in the epoch that it names:
--
--   lag  `<epoch start> <known_loss_time> <newest_registry_time>`
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `../mod.rs`). Names from other files:
--   arguments.lua  manifests_key, now_us, caller
--   state.lua      server, epoch_start

-- The stored value of a time that is not known. It is earlier than any other.
local UNKNOWN_TIME = 0

-- The two inputs. The time of the data loss is known only if a restart has caused it.
local known_loss_time, newest_registry_time = UNKNOWN_TIME, UNKNOWN_TIME

-- The results: the latest possible time of the data loss, and the lag. An open epoch has no lag.
local lost_at, lag = 0, 0

local START_TIME_PRECISION = 1000000

-- When the server's process started, or nil if the server hides that.
local function read_start_time()
  local is_info_hidden = {{stored_epoch_id}}
  if is_info_hidden then return nil end

  local uptime_seconds = string.match(redis.call('INFO', 'server'), 'uptime_in_seconds:(%d+)')
  return uptime_seconds and now_us - uptime_seconds * 1000000
end

-- Whether this time is before the server's start. That is read again, since `known_loss_time` is
-- unknown if the server may also have been promoted.
local function predates_restart(time)
  local start_time = read_start_time()
  return start_time and time < start_time + START_TIME_PRECISION
end

-- Returns `lost_at` and `lag` for the current inputs.
local function compute_lag()
  local latest_loss = tonumber(epoch_start)
  if known_loss_time ~= UNKNOWN_TIME then latest_loss = known_loss_time end
  if newest_registry_time == UNKNOWN_TIME then return latest_loss, 0 end

  -- The last process to die leaves an entry that no heartbeat removes. That must not delay a
  -- restart hours later, so a registry that is very old and from before the restart has no lag.
  local gap = math.max(latest_loss - newest_registry_time, 0)
  local is_abandoned = gap > {{max_restart_lag}} and predates_restart(newest_registry_time)
  return latest_loss, is_abandoned and 0 or gap
end

-- Loads the lag of the epoch that began at `epoch_start`.
local function load_lag()
  local stored = redis.call('HGET', manifests_key, 'lag') or ''
  local stored_loss, stored_newest = string.match(stored, '^' .. epoch_start .. ' (%d+) (%d+)$')
  known_loss_time = tonumber(stored_loss or UNKNOWN_TIME)
  newest_registry_time = tonumber(stored_newest or UNKNOWN_TIME)
  lost_at, lag = compute_lag()
end

-- Updates the lag for a registry that was read at `read_at`, when its lag was `earlier_lag`.
local function record_registry_time(read_at, earlier_lag)
  -- No registry counts as newer than the epoch's start. One may seem so if it comes from an old
  -- primary, from a clock that was ahead, or from this epoch itself.
  local effective_time = math.min(read_at, tonumber(epoch_start)) - earlier_lag
  -- If the registry was read after the restart, the data was lost at an unknown later time.
  local loss_time = read_at < known_loss_time and known_loss_time or UNKNOWN_TIME
  local has_changed = effective_time > newest_registry_time or loss_time ~= known_loss_time

  known_loss_time = loss_time
  newest_registry_time = math.max(newest_registry_time, effective_time)
  lost_at, lag = compute_lag()
  if has_changed then
    redis.call('HSET', manifests_key, 'lag',
      string.format('%s %d %d', epoch_start, known_loss_time, newest_registry_time))
  end
end

-- Begins the lag of a new epoch, with the registry that has survived on the server.
local function begin_lag(read_at, earlier_lag)
  -- A promoted server has lost the data at an unknown time, rather than when it started.
  local start_time = not server.may_be_successor and read_start_time()
  known_loss_time, newest_registry_time = start_time or UNKNOWN_TIME, UNKNOWN_TIME
  record_registry_time(read_at, earlier_lag)
end

-- Updates the lag for the caller's copy of the registry, if it has sent one.
local function record_copy_age()
  local age = caller.copy.age
  if age then record_registry_time(now_us - age, tonumber(caller.copy.lag)) end
end

-- When an entry with this stored expiry ends. The lag extends it to at most `{{unlisted_limit}}`
-- after the loss. Any lease that lasts longer is listed in a manifest, and is restored from there.
local function with_lag(expiry)
  return math.max(tonumber(expiry), math.min(expiry + lag, lost_at + {{unlisted_limit}}))
end

-- The lag that was in effect at this time.
local function lag_at(time)
  return time < lost_at + {{unlisted_limit}} and lag or 0
end

-- An entry has ended if its stored expiry is at most this.
local function expiry_cutoff()
  return now_us - lag_at(now_us)
end
