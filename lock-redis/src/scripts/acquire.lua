-- Acquires one lease on all of the keys or on none, or joins the queue of a single key.
--
-- This file reads the request. Then three steps follow, and the first that can decide it replies:
--
--   acquire_retry.lua   the id holds the lease already, or has ended
--   acquire_checks.lua  the semaphore's limit or the epoch forbids the request
--   acquire_queue.lua   it is granted, queued, or finds a key held
--
-- Keys: the records of the lock keys (see `record.lua`)
-- Arguments (`group.lua` passes only the first four):
--   1  the claim: `<id> <minimum hold> - <holder>`
--   2  the TTL
--   3  the start of a new record: `lh1 - <epoch id>`
--   4  one of:
--        empty                     try once
--        `<ticket TTL> <channel>`  wait. The ticket keeps the waiter queued for that long, and its
--                                  process subscribes to the channel.
--        `0 <channel>`             a waiter's last call, at its deadline. It takes a lease that was
--                                  granted meanwhile, or else leaves the queue. `group.lua`
--                                  never gets such a call.
--   5  the mode: `x` for exclusive, or `s<permits>.<limit>`, where a read lock has the limit 0
--   6  the epoch's status (see `epoch.lua`): empty or VERIFY_EPOCH if it is open. After a data
--      loss, the time until which it grants nothing.
--   7  optional: the TTL of one ticket for all waiters of this process
-- Replies:
--   {ACQUIRE_GRANTED, now, token, TTL}
--   {ACQUIRE_HELD, now, reason, retry after, granted, holders...}
--   {ACQUIRE_QUEUED or ACQUIRE_STILL_QUEUED, now, waiters ahead, reason and the rest as above}
--   {ACQUIRE_ID_REUSED}  the id has ended, belongs to another request, or has now left the queue
--   {ACQUIRE_LIMIT_MISMATCH, the limit in use}
--   {ACQUIRE_WRONG_EPOCH}
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua       now
--   record.lua      now_us, load_record, save_record
--   tombstones.lua  add_markers
--   shared.lua      remove_expired_shared
--   lease.lua       next_expiry, append_holders

-- `{{first epoch}}` is the index at which the epoch id begins in a record.
local request = { ttl = tonumber(ARGV[2]), epoch_id = string.sub(ARGV[3], {{first epoch}}) }
request.id, request.hold, request.holder = string.match(ARGV[1], '^(%x+) (%d+) %- (.*)$')
-- Both are nil for an exclusive request.
local permits, limit = string.match(ARGV[5] or '{{MODE_EXCLUSIVE}}', '^s(%d+)%.(%d+)$')
request.permits, request.limit = tonumber(permits), tonumber(limit)
local ticket_ttl, channel = string.match(ARGV[4], '^(%d+) (%S+)$')
-- Every call of a waiter has a ticket, even its last. A single attempt has none.
local has_ticket, is_last_call = ticket_ttl ~= nil, ticket_ttl == '0'
local epoch_status = ARGV[6] or ''

-- Load all records first, so that another application's value fails the script before it writes.
local records = {}
for i, key in ipairs(KEYS) do records[i] = load_record(key) end
for _, record in ipairs(records) do remove_expired_shared(record) end

-- Renew the ticket of the whole process, which is a marker under the name of its channel.
if ARGV[7] then add_markers(records[1], { channel }, now_us + ARGV[7]) end

local function save_and_reply(reply)
  for _, record in ipairs(records) do
    if record.dirty then save_record(record) end
  end
  return reply
end

local function has_same_mode(other)
  return other.permits == request.permits and other.limit == (request.limit or 0)
end

local function reply_granted(token, ttl)
  return save_and_reply({ {{ACQUIRE_GRANTED}}, now, string.format('%d', token), ttl })
end

-- Completes the reply with the reason, the time until a retry may succeed, and the holders.
local function reply_contended(record, reply, waiters_ahead)
  local expiry = next_expiry(record)
  reply[#reply + 1] = waiters_ahead > 0 and {{REASON_QUEUE}} or {{REASON_LEASE}}
  reply[#reply + 1] = expiry and expiry - now_us or ''
  return save_and_reply(append_holders(record, reply))
end
