-- Keeps a server that may have lost leases from granting their keys again.
--
-- An epoch is the time between two restarts, promotions or flushes of the server. It begins closed.
-- During that quarantine, holders reclaim (store again) their leases, and nothing new is granted.
-- The heartbeat script opens the epoch. Scripts that can grant a lease get two arguments for this:
--
--   epoch_id      the epoch that the client knows, or NO_EPOCH if it runs without quarantine
--   epoch_status  one of:
--                   a time        the epoch is closed, at most until then
--                   empty         the epoch is open
--                   VERIFY_EPOCH  the epoch is open, but the script must verify its id
--
-- Before a new grant, a script calls `grant_blocker`, `ensure_floor` and `enter_epoch`. One that
-- has freed a key calls `serve_if_open`, which passes the key on to its waiters.
--
-- One epoch can have several ids, since the id also changes when the first replica or a backup
-- connects. `is_same_epoch` tells that from a data loss.
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   record.lua   now_us, NO_EPOCH, cached_floor
--   queue.lua    waiter_at, drop_queue
--   handoff.lua  serve_waiters
--   server.lua   verify_epoch_id, is_same_epoch, was_migrated
--   builder.rs   EPOCH_KEY, floor_key

-- Returns what prevents a grant: nil for nothing, 'wrong epoch' if the client's epoch id is out of
-- date, or 'quarantine' followed by the time by which that ends.
local function grant_blocker(records, epoch_id, epoch_status)
  if epoch_id == NO_EPOCH then return nil end

  -- Verifying the id with `INFO` is expensive, so it happens only on request, or if a record has
  -- another id. `{{stored_epoch_id}}` is a boolean, which is true if `INFO` hides the id, as behind
  -- a proxy. The id is then stored in a key, and is always verified, since the proxy may keep its
  -- connections across a restart.
  local must_verify = {{stored_epoch_id}} or epoch_status == '{{VERIFY_EPOCH}}'
  for _, record in ipairs(records) do
    if record.epoch_id ~= epoch_id and record.epoch_id ~= NO_EPOCH then must_verify = true end
  end
  if must_verify and not verify_epoch_id(epoch_id) then return 'wrong epoch' end

  local closed_until = tonumber(epoch_status)
  if not closed_until then return nil end
  return 'quarantine', math.max(closed_until, now_us + {{MIN_RETRY_DELAY}})
end

-- Returns whether the script may grant, provided that `grant_blocker` has found nothing. Unless the
-- client runs without quarantine, that takes the token floor, the Redis key with a lower bound for
-- fencing tokens. This creates a missing floor if the epoch is open, and caches an existing one for
-- `next_token`.
--
-- This detects a flush, which changes no epoch id and closes no connection. No other code creates
-- the floor, so a flushed server has none, and grants nothing until a heartbeat opens a new epoch.
local function ensure_floor(epoch_id)
  if epoch_id == NO_EPOCH then return true end

  cached_floor = redis.call('GET', floor_key)
  if cached_floor then return true end

  -- The state is one of:
  --
  --   false                                          the key is missing, as after a flush
  --   an error table                                 the key can't be read
  --   `open`                                         an operator has opened the epoch
  --   `<epoch id> <start> <closed until, or 0> ...`  a heartbeat has written it
  local epoch_state = redis.pcall('GET', EPOCH_KEY)
  if not epoch_state then return false end

  local first_floor = 0
  local has_read_failed = type(epoch_state) == 'table'
  if has_read_failed then
    -- In a Cluster, the key's slot is migrating. The epoch counts as open, except after a flush.
    local stats = tostring(redis.pcall('INFO', 'commandstats'))
    local was_ever_flushed = string.find(stats, 'cmdstat_flush%a+:calls=[1-9]')
    if was_ever_flushed then return false end
  elseif epoch_state ~= 'open' then
    local start_if_open = string.match(epoch_state .. ' ', '^%x+ (%d+) 0 ')
    if not start_if_open then return false end
    -- This is below all tokens of the epoch, since tokens are times.
    first_floor = start_if_open - 1
  end

  -- The placeholder appends `PX <ms>`, unless keys in use get no TTL.
  redis.call('SET', floor_key, string.format('%016d', first_floor){{ttl_option}})
  return true
end

-- Stamps a record with the id of the open epoch, and drops a queue from before a data loss.
local function enter_epoch(record, epoch_id)
  if epoch_id == NO_EPOCH or record.epoch_id == epoch_id then return end

  -- Waiters of an earlier epoch may have been served already, in writes that were lost. So their
  -- queue is dropped, and those who still wait join again.
  if record.waiter_count > 0 then
    local waiter = waiter_at(record, record.tail) or waiter_at(record, record.head)
    -- Nothing was lost if only the epoch's id has changed, or if the queue came by slot migration.
    local is_queue_intact = is_same_epoch(record.epoch_id, epoch_id)
      or (waiter and was_migrated(record.epoch_id, waiter.since))
    if not is_queue_intact then drop_queue(record) end
  end

  record.epoch_id = epoch_id
end

-- Grants what has become free to the waiters, if the epoch allows grants. This needs no
-- `ensure_floor`, since a flush deletes the waiters too.
local function serve_if_open(record, epoch_id, epoch_status, caller_channel)
  if record.waiter_count == 0 or grant_blocker({ record }, epoch_id, epoch_status) then return end

  enter_epoch(record, epoch_id)
  serve_waiters(record, epoch_id, caller_channel)
end
