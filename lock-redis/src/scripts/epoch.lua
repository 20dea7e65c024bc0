-- Keeps a server that may have lost leases from granting their keys again.
--
-- Each epoch (see `server.lua`) begins closed. During that quarantine, holders reclaim their leases
-- and nothing new is granted. The heartbeat script opens the epoch. Scripts that can grant a lease
-- get two arguments for this:
--
--   epoch id    the one that the client knows, or NO_EPOCH if it runs without quarantine
--   quarantine  its latest end while the epoch is closed; otherwise empty, or VERIFY_EPOCH to
--               have the id checked

-- Returns what prevents a grant:
--
--   nil      nothing
--   'EPOCH'  the client's epoch id is out of date
--   a time   the quarantine, which ends by then
local function grant_blocker(records, epoch_id, quarantine)
  if epoch_id == NO_EPOCH then return nil end

  -- `INFO` is expensive, so the id is verified only on request, or if a record disagrees. A stored
  -- id is always verified, since a proxy may keep its connections across a restart.
  local must_verify = {{stored_epoch_id}} or quarantine == '{{VERIFY_EPOCH}}'
  for _, record in ipairs(records) do
    must_verify = must_verify or (record.epoch_id ~= epoch_id and record.epoch_id ~= NO_EPOCH)
  end
  if must_verify and not verify_epoch_id(epoch_id) then return 'EPOCH' end

  local quarantine_end = tonumber(quarantine)
  return quarantine_end and math.max(quarantine_end, now_us + {{MIN_RETRY_DELAY}})
end

-- Returns whether the token floor exists, after creating it if the epoch is open.
--
-- This detects a flush, which changes no `run_id` and closes no connection. All other writes of the
-- floor use `XX`, so a flushed server has none, and grants nothing until a heartbeat reopens it.
local function ensure_floor(epoch_id)
  if epoch_id == NO_EPOCH then return true end

  cached_floor = redis.call('GET', FLOOR_KEY)
  if cached_floor then return true end

  -- In a Cluster, `EPOCH_KEY` is unreadable while its slot migrates, until the next heartbeat picks
  -- another key. Meanwhile the epoch counts as open, unless the server has ever been flushed.
  local epoch_state = redis.pcall('GET', EPOCH_KEY)
  if type(epoch_state) == 'table' then
    local stats = tostring(redis.pcall('INFO', 'commandstats'))
    epoch_state = not string.find(stats, 'cmdstat_flush%a+:calls=[1-9]') and 'open'
  end

  -- The pattern matches only an open epoch. The first floor is below all of its tokens.
  local epoch_start = epoch_state == 'open' and 1
    or epoch_state and string.match(epoch_state .. ' ', '^%x+ (%d+) 0 ')
  return epoch_start
    and redis.call('SET', FLOOR_KEY, string.format('%016d', epoch_start - 1){{ttl_option}})
end

-- Stamps a record with the id of the open epoch.
local function enter_epoch(record, epoch_id)
  if epoch_id == NO_EPOCH or record.epoch_id == epoch_id then return end

  -- Waiters of an earlier epoch may have been served already, in writes that were lost. So their
  -- queue is dropped, and those who still wait join again.
  local waiter = record.waiter_count > 0
    and (waiter_at(record, record.tail) or waiter_at(record, record.head))
  if record.waiter_count > 0 and not (is_same_epoch(record.epoch_id, epoch_id)
    or waiter and was_migrated(record.epoch_id, waiter.since))
  then
    drop_queue(record)
  end

  record.epoch_id = epoch_id
end

-- Grants what has become free to the waiters, if the epoch allows grants.
local function hand_off(record, epoch_id, quarantine, caller_channel)
  if record.waiter_count == 0 or grant_blocker({ record }, epoch_id, quarantine) then return end

  enter_epoch(record, epoch_id)
  serve_waiters(record, epoch_id, caller_channel)
end
