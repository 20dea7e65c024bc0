-- Inlined in the loop of `group.lua`, for operation `i` if that is an acquire. It grants a free key
-- with the token `now`. In any other case it sets `decide_args`, so that the general code runs.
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
--   group.lua  try_call, sub, find, release_count, record_head, floor_state, i, key, stored,
--              is_missing, decide_args, terms, ttl, spaced_expiry

if is_missing and not floor_state then
  {{set_floor_state}}
end

-- The terms are `<TTL>` or `<TTL> <ticket TTL> <channel>`, and the claim is `<id> <minimum hold> -
-- <holder>`. What is derived from the terms is kept for the next acquire, if it has the same.
local terms_index = 2 * i - release_count
local claim = ARGV[terms_index + 1]
if ARGV[terms_index] ~= terms then
  terms, spaced_expiry = ARGV[terms_index], nil
  ttl = string.match(terms, '%d+')
end

-- Whether the key is free, and `now` is above all its tokens.
local is_grantable = is_missing and floor_state == 'below'
if stored then
  -- The last lease was released, the record is from this epoch and has no extras, that lease was
  -- exclusive and had a lower token, and the new id is not among the released ones.
  is_grantable = find(stored, '{{ZERO_TIME}}', {{first expiry}}, true) == {{first expiry}}
    and find(stored, record_head, 1, true) == 1
    and string.byte(stored, {{first id}}) ~= {{NO_ID_BYTE}}
    and sub(stored, {{token}}) < now
    and not find(stored, sub(claim, 1, {{SHORT_ID_LEN}}), {{first released}}, true)
end

local is_granted
if is_grantable then
  spaced_expiry = spaced_expiry or string.format(' %016d ', now + ttl)

  -- `released` has the first halves (`short_id`) of earlier ids, and the last id follows them. So
  -- one slice drops the oldest and adds that one.
  local released_ids = stored
    and sub(stored, {{first released}} + {{SHORT_ID_LEN}}, {{last short_id}})
    or '{{NO_RELEASED_IDS}}'
  local new_record =
    record_head .. ' ' .. now .. spaced_expiry .. now .. ' ' .. released_ids .. claim
  -- The placeholder appends `PX <ms>`, unless keys in use get no TTL.
  is_granted = try_call('SET', key, new_record{{ttl_option}}).ok
end

if not is_granted then
  local ticket_and_channel = sub(terms, #ttl + 2)
  -- The first four arguments of `acquire.lua`.
  decide_args = { claim, ttl, record_head, ticket_and_channel }
end
