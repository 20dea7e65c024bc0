-- Runs a batch of independent releases and exclusive single-key acquires. The client sends it only
-- in an open epoch, when the server is not recovering from a data loss.
--
-- This is the hot path, so it avoids function calls and parsing. It handles uncontended keys by
-- comparing the fixed columns of their records. `record.lua` explains the columns:
--
--   lh1 <flag> <epoch> <token> <expiry> <granted> <released><id> <hold> <extras> <holder>
--
-- A record has extras if it has waiters, shared leases or tombstones. There are three steps:
--
--   1. Delete the released records that have not changed since their grant.
--   2. Create all missing records with one command. Only the bulk variant of this script does so.
--   3. Run the remaining operations one by one. Contended keys go to the general code, `decide`.
--
-- Keys: the record of each operation; releases come first
-- Arguments:
--   1  `lh1 - <epoch id><channel of the calling process>`
--   then one for each release, either of:
--      its id, as `<id> 0 `: the record stays for a while, to reject a delayed copy of the acquire
--      the whole record as it was granted: no such copy can arrive, so the record may be deleted
--   then two for each acquire:
--      its terms: `<TTL>` to try once, or `<TTL> <ticket TTL> <channel>` to wait
--      its claim: `<id> <minimum hold> - <holder>`, which is also the end of its record
-- Replies:
--   now                   all succeeded, and each new lease has the token `now`
--   0                     all were releases, and succeeded without reading the clock
--   {now, i, reply, ...}  as `now`, except that each listed operation has a reply of its own;
--                         false means that it failed, and should be retried alone
--
-- `{{first epoch}}` and `{{last epoch}}` expand to the indexes of that column. These placeholders
-- stand for other files (see `parts.rs`):
--
--   set_floor_state  raise_floor.lua
--   release_one      group_release.lua
--   acquire_one      group_acquire.lua
--   decide           a function with the general code
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua  now

-- Locals are faster than globals. To save a table, `KEYS[i]` is set to false once operation i is
-- finished.
local try_call, KEYS, ARGV = redis.pcall, KEYS, ARGV
local key_count = #KEYS
-- After the first argument, a release has one and an acquire has two. So release i has the argument
-- `i + 1`, and acquire i has those from `2 * i - release_count`.
local release_count = 2 * key_count + 1 - #ARGV

-- The bulk variant reads all records at once.
local prefetched = {{bulk}} and try_call('MGET', unpack(KEYS))
if prefetched and prefetched.err then prefetched = nil end

-- Step 1. An unchanged record has no waiters, so it can simply be deleted. First mark such releases
-- by setting their argument to false. `KEYS` stays intact, so `DEL` can take it if all are marked.
local deleted_count = 0
for i = 1, release_count do
  local release_arg = ARGV[i + 1]
  -- Only a whole record is this long.
  if #release_arg > {{RELEASE_BY_ID_LEN}} then
    local stored = prefetched and prefetched[i] or try_call('GET', KEYS[i])
    if stored == release_arg then deleted_count, ARGV[i + 1] = deleted_count + 1, false end
  end
end

if deleted_count == key_count then
  redis.call('DEL', unpack(KEYS))
  return 0
elseif deleted_count > 0 then
  -- The copy only preallocates the table.
  local del_args, arg_count = { unpack(KEYS) }, 0
  for i = 1, release_count do
    if not ARGV[i + 1] then
      arg_count = arg_count + 1
      del_args[arg_count], KEYS[i] = KEYS[i], false
    end
  end
  redis.call('DEL', unpack(del_args, 1, arg_count))
end

{{clock}}
-- `lh1 - <epoch id>`: how a record of this epoch begins, if it has no extras.
local record_head = string.sub(ARGV[1], 1, {{last epoch}})

-- A fencing token is normally `now`. To keep tokens increasing if the clock steps back, the token
-- floor is a Redis key that is at least the last token of every deleted record. The first
-- `set_floor_state` that is reached raises it to `now`, and sets this to what it found:
--
--   'below'      it was below `now`, which is thus a valid token for a key without a record
--   'not below'  it was not, and keeps its value
--   'none'       it is missing, as after a flush
--   'refused'    the command failed
local floor_state

-- Behind a proxy, the server can lose its data without the connection closing. The epoch id is then
-- stored on the server, and if it has changed, all remaining operations fail.
if {{stored_epoch_id}}
  and redis.call('GET', '{{prefix}}:mark') ~= string.sub(record_head, {{first epoch}})
then
  local failures = { now }
  for i = 1, key_count do
    if KEYS[i] then failures[#failures + 1], failures[#failures + 2] = i, false end
  end
  return failures
end

-- Step 2, if there are at least two acquires. The new records get no Redis TTL, so `sweep.lua`
-- cleans up after a crashed holder.
if prefetched and key_count > release_count + 1 then
  -- The copy only preallocates the table.
  local mset_args, arg_count = { unpack(ARGV) }, 0
  -- Maps a missing key to its first operation. Only that takes part, or it would be granted twice.
  local first_operation = {}
  -- Consecutive acquires mostly have the same terms, and so the same columns before their claim.
  local terms, columns

  for i = 1, key_count do
    local key = KEYS[i]
    local is_first_on_missing_key = key and not prefetched[i] and not first_operation[key]
    if is_first_on_missing_key then first_operation[key] = i end

    if is_first_on_missing_key and i > release_count then
      local terms_index = 2 * i - release_count
      if ARGV[terms_index] ~= terms then
        terms = ARGV[terms_index]
        -- `now` is both the token and the grant time.
        local spaced_expiry = string.format(' %016d ', now + string.match(terms, '%d+'))
        columns = record_head .. ' ' .. now .. spaced_expiry .. now .. ' {{NO_RELEASED_IDS}}'
      end

      arg_count = arg_count + 2
      mset_args[arg_count - 1], mset_args[arg_count] = key, columns .. ARGV[terms_index + 1]
    end
  end

  if arg_count > 0 then
    {{set_floor_state}}

    -- `MGET` reports a key of another type as missing. In that case `MSETNX` sets nothing.
    if floor_state == 'below' and try_call('MSETNX', unpack(mset_args, 1, arg_count)) == 1 then
      -- Reply if every operation is finished. Otherwise mark these acquires as finished.
      if deleted_count + arg_count / 2 == key_count then return now end
      for j = 1, arg_count, 2 do KEYS[first_operation[mset_args[j]]] = false end
    end
  end
end

-- Step 3.
local sub, find = string.sub, string.find
-- `{now, i, reply, ...}`, once an operation has a reply of its own.
local own_replies
-- `group_acquire.lua` keeps these from one acquire to the next.
local terms, ttl, spaced_expiry
local decide

for i = 1, key_count do
  local key = KEYS[i]
  if key then
    local is_release = i <= release_count
    -- The inlined code sets this to the arguments for `decide`, if it can't finish the operation.
    local decide_args

    local stored = try_call('GET', key)
    local is_missing = not stored
    -- An unreadable record is neither stored nor missing. (A string has no field `err`.)
    if stored and stored.err then stored = nil end

    if is_release then
      {{release_one}}
    else
      {{acquire_one}}
    end

    if decide_args then
      -- `function(KEYS, ARGV, stored, is_release)` runs `release_fast.lua` and `release.lua`, or
      -- `acquire_fast.lua` and `acquire.lua`. A closure is expensive, so it is created on demand.
      decide = decide or {{decide}}
      local ok, outcome = pcall(decide, { key }, decide_args, stored, is_release)

      -- `release_fast.lua` returns `now` after a handoff, which needs no reply of its own.
      if not (ok and outcome == now) then
        own_replies = own_replies or { now }
        own_replies[#own_replies + 1], own_replies[#own_replies + 2] = i, ok and outcome
      end
    end
  end
end
return own_replies or now
