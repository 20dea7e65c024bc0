-- Runs a batch of independent releases and exclusive single-key acquires, in an open epoch.
--
-- This is the hot path. It handles uncontended keys by comparing the record's fixed columns (see
-- `record.lua`), and passes everything else to `decide`. That function consists of
-- `release_fast.lua` and `acquire_fast.lua`, followed by `release.lua` and `acquire.lua`.
--
-- Keys:
--   i  the record of operation i; releases come first
-- Arguments:
--   1  `lh1 - <epoch id><channel of the calling process>`
--   then one for each release, either of:
--      `<id> 0 `
--      the whole record as granted on a new key, if the id need not be remembered
--   then two for each acquire (see `acquire.lua`):
--      its terms: `<TTL>` to try once, or `<TTL> <ticket TTL> <channel>` to wait
--      its claim
-- Replies:
--   now                   all succeeded, and each new lease has the token `now`
--   0                     all were releases, and succeeded without reading the clock
--   {now, i, reply, ...}  as `now`, except that each listed operation has a reply of its own;
--                         false means that it failed, and should be retried alone

-- Locals are faster than globals. Operations that are finished become false in `KEYS`.
local try_call, KEYS, ARGV = redis.pcall, KEYS, ARGV
local key_count = #KEYS
local release_count = 2 * key_count + 1 - #ARGV
local deleted_count = 0

local prefetched = {{bulk}} and try_call('MGET', unpack(KEYS))
if prefetched and prefetched.err then prefetched = nil end

-- A record that is unchanged since its grant can simply be deleted: nobody waits, and the grant has
-- raised the floor. These releases are marked in `ARGV` first, so that if all operations are of
-- this kind, `KEYS` needs no copy.
for i = 1, release_count do
  local release_arg = ARGV[i + 1]
  if #release_arg > {{RELEASE_BY_ID_LEN}}
    and release_arg == (prefetched and prefetched[i] or try_call('GET', KEYS[i]))
  then
    deleted_count, ARGV[i + 1] = deleted_count + 1, false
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
local record_head = string.sub(ARGV[1], 1, {{last epoch}})
local reply = now
-- Set by `raise_floor.lua`.
local floor_state
-- Consecutive acquires mostly have the same terms, and reuse what was derived from them.
local terms, ttl, formatted_columns
local decide

-- Behind a proxy, the server can lose its data without the connection closing.
if {{stored_epoch_id}}
  and redis.call('GET', '{{prefix}}:mark') ~= string.sub(record_head, {{first epoch}})
then
  reply = { now }
  for i = 1, key_count do
    if KEYS[i] then reply[#reply + 1], reply[#reply + 2] = i, false end
  end
  return reply
end

-- Create all missing records with one command. They get no Redis TTL, so `sweep.lua` cleans up
-- after a crashed holder. Only the first operation on a key takes part, or it would be granted
-- twice.
if prefetched and key_count > release_count + 1 then
  local mset_args, arg_count = { unpack(ARGV) }, 0
  local first_operation = {}
  for i = 1, key_count do
    local key = KEYS[i]
    local terms_index = 2 * i - release_count
    if key and not (prefetched[i] or first_operation[key]) then
      first_operation[key] = i
      if i > release_count then
        if ARGV[terms_index] ~= terms then
          terms = ARGV[terms_index]
          formatted_columns = record_head .. ' ' .. now
            .. string.format(' %016d ', now + string.match(terms, '%d+'))
            .. now .. ' {{NO_RELEASED_IDS}}'
        end

        arg_count = arg_count + 2
        mset_args[arg_count - 1], mset_args[arg_count] =
          key, formatted_columns .. ARGV[terms_index + 1]
      end
    end
  end

  if arg_count > 0 then
    -- The loop below caches other columns.
    terms = nil
    {{raise_floor}}

    -- `MGET` reports a key of another type as missing. In that case `MSETNX` sets nothing.
    if floor_state == 'below' and try_call('MSETNX', unpack(mset_args, 1, arg_count)) == 1 then
      if deleted_count + arg_count / 2 == key_count then return now end
      for j = 1, arg_count, 2 do KEYS[first_operation[mset_args[j]]] = false end
    end
  end
end

-- Run the remaining operations one by one.
local sub, find = string.sub, string.find
for i = 1, key_count do
  local key = KEYS[i]
  local is_handled, decide_args = nil, nil
  if key then
    local stored = try_call('GET', key)
    local release_arg = i <= release_count and ARGV[i + 1]
    local may_delete = nil

    -- From here on, false means that the record is missing, and nil that it is unreadable.
    -- Indexing a string yields nil, so this needs no type check.
    if stored and stored.err then stored = nil end

    if release_arg then
      if #release_arg > {{RELEASE_BY_ID_LEN}} then
        release_arg, may_delete = sub(release_arg, {{first id}}, {{first hold + 1}}), release_arg
      end

      -- Nobody waits, the id holds a live lease, and a floor of `now` will cover its token.
      is_handled = stored and string.byte(stored, {{first flag}}) == {{NO_EXTRAS_BYTE}}
        and find(stored, release_arg, {{first id}}, true) == {{first id}}
        and sub(stored, {{expiry}}) > now
        and sub(stored, {{token}}) < now
    end

    -- Such a release needs the floor, and so does an acquire without a record.
    if not floor_state and (is_handled or stored == false and not release_arg) then
      {{raise_floor}}
    end

    if release_arg then
      -- Unless the record may be deleted, zero its expiry and grant time (see `save_record`). It
      -- then stays for a short while, to reject delayed duplicates of the acquire.
      is_handled = is_handled and floor_state ~= 'refused' and (
        may_delete and floor_state ~= 'none' and try_call('DEL', key) == 1
        or try_call('SETRANGE', key, '{{first expiry - 1}}',
            '{{ZERO_TIME}} {{ZERO_TIME}}') == #stored
          and try_call('PEXPIRE', key, '{{idle_ttl_ms}}'))

      decide_args = is_handled or {
        release_arg, sub(record_head, {{first epoch}}) .. ' ', sub(ARGV[1], {{last epoch + 1}}),
      }
    else
      local claim = ARGV[2 * i - release_count + 1]
      if ARGV[2 * i - release_count] ~= terms then
        terms, formatted_columns = ARGV[2 * i - release_count], nil
        ttl = string.match(terms, '%d+')
      end

      -- The key is free, and `now` is above all its tokens, if it has no record and a lower floor,
      if stored == false and floor_state == 'below'
        -- or if its record is from this epoch, has no extras, and ends in an exclusive release.
        or stored and find(stored, '{{ZERO_TIME}}', {{first expiry}}, true) == {{first expiry}}
          and find(stored, record_head, 1, true) == 1
          and string.byte(stored, {{first id}}) ~= {{NO_ID_BYTE}}
          and sub(stored, {{token}}) < now
          -- A released id must not be granted again.
          and not find(stored, sub(claim, 1, {{SHORT_ID_LEN}}), {{first released}}, true)
      then
        formatted_columns = formatted_columns or string.format(' %016d ', now + ttl)

        -- The two columns are adjacent, so one slice drops the oldest id and adds the last one.
        local released_ids = stored
          and sub(stored, {{first released}} + {{SHORT_ID_LEN}}, {{last short_id}})
          or '{{NO_RELEASED_IDS}}'
        is_handled = try_call('SET', key, record_head .. ' ' .. now .. formatted_columns .. now
          .. ' ' .. released_ids .. claim{{ttl_option}}).ok
      end

      decide_args = is_handled or { claim, ttl, record_head, sub(terms, #ttl + 2) }
    end

    if not is_handled then
      -- Capturing upvalues is expensive, so the closure is created only when it is needed.
      decide = decide or {{decide}}
      local ok, outcome = pcall(decide, { key }, decide_args, stored, release_arg)

      -- `release_fast.lua` returns `now` after a handoff, which needs no reply of its own.
      if not (ok and outcome == now) then
        if reply == now then reply = { now } end
        reply[#reply + 1], reply[#reply + 2] = i, ok and outcome
      end
    end
  end
end
return reply
