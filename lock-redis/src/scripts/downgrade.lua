-- Turns an exclusive lease into a read lock, or returns some permits of a shared lease. Then grants
-- the key to the waiters that have become compatible.
--
-- Keys:
--   1  the record
-- Arguments:
--   1  the lease id
--   2  the epoch id
--   3  the quarantine (see `epoch.lua`)
--   4  how many permits to keep, or empty to downgrade an exclusive lease
--   5  the channel of the calling process
-- Replies:
--   {now, DOWNGRADE_DONE}
--   {now, DOWNGRADE_LOST}
--   {now, DOWNGRADE_WRONG_MODE}

local id = ARGV[1]
local epoch_id, quarantine = ARGV[2], ARGV[3]
local permits = tonumber(ARGV[4] or '')

local record = load_record(KEYS[1])
remove_expired(record)
local lease = find_lease(record, id)

-- A retry finds the lease in the requested mode, which also counts as done.
local outcome = {{DOWNGRADE_DONE}}
if not is_held(lease) then
  outcome = {{DOWNGRADE_LOST}}
elseif permits then
  if not lease.permits or lease.permits < permits then
    outcome = {{DOWNGRADE_WRONG_MODE}}
  else
    narrow_lease(record, id, lease, permits)
  end
elseif not lease.permits then
  narrow_lease(record, id, lease)
elseif lease.permits ~= 1 or lease.limit ~= 0 then
  outcome = {{DOWNGRADE_WRONG_MODE}}
end

if outcome == {{DOWNGRADE_DONE}} then hand_off(record, epoch_id, quarantine, ARGV[5]) end
if record.dirty then save_record(record) end
return { now, outcome }
