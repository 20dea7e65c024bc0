-- Inlined in the loop of `group.lua`, for operation `i` if that is a release. It releases a lease
-- that nobody waits for. In any other case it sets `decide_args`, so that the general code runs.
--
-- `stored` is the text of the record at `key`, if there is one:
--
--   lh1 <flag> <epoch> <token> <expiry> <granted> <released><id> <hold> <extras> <holder>
--
-- `record.lua` explains these columns. `{{expiry}}` expands to the first and last index of one, and
-- `{{first id}}` to one index. Times have a fixed width, and are compared as strings.
--
-- The token floor is a Redis key that is at least the last token of every deleted record.
-- The placeholder `set_floor_state` raises it to `now` (see `raise_floor.lua`).
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua  now
--   group.lua  try_call, sub, find, record_head, floor_state, i, key, stored, decide_args

-- The argument is `<id> 0 `, which is also how a record spells a lease without a minimum hold. If
-- the record may be deleted, the argument is a whole record instead, and those columns are cut out.
local release_arg = ARGV[i + 1]
local may_delete = #release_arg > {{RELEASE_BY_ID_LEN}}
if may_delete then release_arg = sub(release_arg, {{first id}}, {{first hold + 1}}) end

-- Nobody waits (there are no extras), this id holds a live lease without a minimum hold, and a
-- floor of `now` will be above its token.
local is_uncontended = stored and string.byte(stored, {{first flag}}) == {{NO_EXTRAS_BYTE}}
  and find(stored, release_arg, {{first id}}, true) == {{first id}}
  and sub(stored, {{expiry}}) > now
  and sub(stored, {{token}}) < now
if is_uncontended and not floor_state then
  {{set_floor_state}}
end

local is_released
if is_uncontended and floor_state ~= 'refused' then
  -- Without a floor, only the record remembers the token.
  is_released = may_delete and floor_state ~= 'none' and try_call('DEL', key) == 1

  -- Otherwise zero the expiry and the grant time. The record then stays for a short while, to
  -- reject delayed duplicates of the acquire. The offset of `SETRANGE` starts at 0.
  if not is_released then
    local length =
      try_call('SETRANGE', key, '{{first expiry - 1}}', '{{ZERO_TIME}} {{ZERO_TIME}}')
    is_released = length == #stored and try_call('PEXPIRE', key, '{{idle_ttl_ms}}')
  end
end

if not is_released then
  local epoch_id = sub(record_head, {{first epoch}})
  local channel = sub(ARGV[1], {{last epoch + 1}})
  -- The arguments of `release.lua`. Nothing follows the epoch id, since the epoch is open.
  decide_args = { release_arg, epoch_id .. ' ', channel }
end
