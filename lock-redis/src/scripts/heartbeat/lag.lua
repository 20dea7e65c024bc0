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
--   lag  `<epoch start> <restart_time> <newest_registry_time>`
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `../mod.rs`). Names from other files:
--   arguments.lua  manifests_key, now_us, caller, server, epoch_start

-- The stored value of a time that is not known. It is earlier than any other.
local UNKNOWN_TIME = 0

-- When the server restarted, or UNKNOWN_TIME unless that restart is what lost the data.
local restart_time = UNKNOWN_TIME
local newest_registry_time = UNKNOWN_TIME

-- The results of `compute_lag`: the latest possible time of the data loss, and the lag. In an open
-- epoch it is not called, so both stay 0.
local lost_at, lag = 0, 0

-- When the server's process started, give or take a second. Nil if the server hides that.
local function read_start_time()
  -- The epoch id is stored only on servers whose `INFO` hides their identity.
  if {{stored_epoch_id}} then return nil end

  local uptime_seconds = string.match(redis.call('INFO', 'server'), 'uptime_in_seconds:(%d+)')
  return uptime_seconds and now_us - uptime_seconds * 1000000
end

local function compute_lag()
  lost_at = tonumber(epoch_start)
  if restart_time ~= UNKNOWN_TIME then lost_at = restart_time end

  lag = 0
  if newest_registry_time ~= UNKNOWN_TIME then lag = math.max(lost_at - newest_registry_time, 0) end

  -- The last process to die leaves an entry that no heartbeat removes. That must not delay a
  -- restart hours later, so a registry from long before the restart gets no lag.
  if lag > {{max_restart_lag}} then
    -- `restart_time` is unknown if a restarted server looks promoted, so read the start time again.
    -- It is exact only to a second.
    local predates_restart = newest_registry_time < (read_start_time() or UNKNOWN_TIME) + 1000000
    if predates_restart then lag = 0 end
  end
end

-- Loads the lag of the epoch that began at `epoch_start`.
local function load_lag()
  local stored = redis.call('HGET', manifests_key, 'lag') or ''
  local stored_restart, stored_newest = string.match(stored, '^' .. epoch_start .. ' (%d+) (%d+)$')
  restart_time = tonumber(stored_restart or UNKNOWN_TIME)
  newest_registry_time = tonumber(stored_newest or UNKNOWN_TIME)
  compute_lag()
end

-- Updates the lag for a registry that was read at `current_at`, when its lag was `earlier_lag`.
local function record_registry_time(current_at, earlier_lag)
  -- No registry counts as newer than the epoch's start. One may seem so if it comes from an old
  -- primary, from a clock that was ahead, or from this epoch itself.
  local registry_time = math.min(current_at, tonumber(epoch_start)) - earlier_lag
  -- If the registry was current after the restart, the data was lost at an unknown later time.
  local new_restart_time = current_at < restart_time and restart_time or UNKNOWN_TIME
  local has_changed = registry_time > newest_registry_time or new_restart_time ~= restart_time

  restart_time = new_restart_time
  newest_registry_time = math.max(newest_registry_time, registry_time)
  compute_lag()
  if has_changed then
    redis.call('HSET', manifests_key, 'lag',
      string.format('%s %d %d', epoch_start, restart_time, newest_registry_time))
  end
end

-- Begins the lag of a new epoch, with the registry that has survived on the server.
local function begin_lag(current_at, earlier_lag)
  -- A promoted server has lost the data at an unknown time, rather than when it started.
  local start_time = not server.may_be_successor and read_start_time()
  restart_time, newest_registry_time = start_time or UNKNOWN_TIME, UNKNOWN_TIME
  record_registry_time(current_at, earlier_lag)
end

-- Updates the lag for the caller's copy of the registry, if it has sent one.
local function record_copy_age()
  local age, copy_lag = string.match(caller.copy_age, '^(%d+) (%d+)$')
  if age then record_registry_time(now_us - age, tonumber(copy_lag)) end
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
