-- Turns an exclusive lease into a read lock, or returns some permits of a shared lease. Then grants
-- the key to the waiters that have become compatible.
--
-- Key: the record of the lock key (see `record.lua`)
-- Arguments:
--   1  the lease id
--   2  the epoch id
--   3  the epoch's status; these two say whether the server may grant (see `epoch.lua`)
--   4  how many permits to keep, or empty to downgrade an exclusive lease
--   5  the channel of the calling process
-- Replies:
--   {now, DOWNGRADE_DONE}
--   {now, DOWNGRADE_LOST}        the lease has ended
--   {now, DOWNGRADE_WRONG_MODE}  it has another mode than the request assumes, or too few permits
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua   now
--   record.lua  load_record, save_record
--   hold.lua    is_held
--   shared.lua  remove_expired_shared
--   lease.lua   find_lease
--   epoch.lua   serve_if_open
--   narrow.lua  narrow_lease

local id = ARGV[1]
local epoch_id, epoch_status = ARGV[2], ARGV[3]
local permits_to_keep = tonumber(ARGV[4] or '')
local caller_channel = ARGV[5]

local record = load_record(KEYS[1])
remove_expired_shared(record)
local lease = find_lease(record, id)

-- An exclusive lease has no `permits`. A retry finds the lease in the requested mode already, which
-- also counts as done.
local function return_permits()
  if not lease.permits or lease.permits < permits_to_keep then return {{DOWNGRADE_WRONG_MODE}} end

  narrow_lease(record, id, lease, permits_to_keep)
  return {{DOWNGRADE_DONE}}
end

local function make_read_lock()
  if not lease.permits then
    narrow_lease(record, id, lease)
    return {{DOWNGRADE_DONE}}
  end

  local is_read_lock = lease.permits == 1 and lease.limit == 0
  return is_read_lock and {{DOWNGRADE_DONE}} or {{DOWNGRADE_WRONG_MODE}}
end

local outcome
if not is_held(lease) then
  outcome = {{DOWNGRADE_LOST}}
elseif permits_to_keep then
  outcome = return_permits()
else
  outcome = make_read_lock()
end

local is_done = outcome == {{DOWNGRADE_DONE}}
if is_done then serve_if_open(record, epoch_id, epoch_status, caller_channel) end
if record.dirty then save_record(record) end
return { now, outcome }
