-- The fast path for a handoff from an exclusive holder to an exclusive waiter at the head of the
-- queue, if neither has a minimum hold. It replies with `now`. Other cases fall through to
-- `release.lua`, which has the same key (the record) and arguments.
--
-- This is part of `decide` in `group.lua`, which passes the record's text as `stored`:
--
--   lh1 <flag> <epoch> <token> <expiry> <granted> <released><id> <hold> <extras> <holder>
--
-- `released` has the first halves (`short_id`) of earlier ids. To be fast, this code defines no
-- functions. Its five steps are numbered below.
--
-- `record.lua` explains these columns. `{{expiry}}` expands to the first and last index of one, and
-- `{{first hold}}` to one index. Times have a fixed width, and are compared as strings.
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua  now

local call, sub, match = redis.call, string.sub, string.match

-- The loop runs once. Each `break` falls through to `release.lua`, before anything is written.
repeat
  if not stored then break end
  local key, caller_channel = KEYS[1], ARGV[3]
  -- `<id> 0 `, which is also how a record spells a lease without a minimum hold.
  local id_without_hold = ARGV[1]
  -- The epoch id and a space, as in a record.
  local epoch_column = ARGV[2]

  -- 1. Check the record.
  local id_and_hold = sub(stored, {{first id}}, {{first hold + 1}})
  local is_live_holder = id_and_hold == id_without_hold and sub(stored, {{expiry}}) > now
  if not is_live_holder then break end

  -- The extras must be `[t<expiry of the tombstones>]q<head>.<tail>.<waiters>.0.0`: a queue without
  -- a semaphore limit, and no shared leases. The record must also be from the caller's epoch.
  local tombstones_extra, head, tail, waiter_count =
    match(stored, '^(t?%d*)q(%d+)%.(%d+)%.(%d+)%.0%.0 ', {{first hold + 2}})
  if not head or sub(stored, 1, {{first epoch - 1}}) ~= '{{MAGIC}} {{HAS_EXTRAS}} ' then break end
  if sub(stored, {{first epoch}}, {{last epoch + 1}}) ~= epoch_column then break end

  -- A lease that was restored after a data loss may have a token below the token floor, which is
  -- not read here. Its token then differs from its grant time, or it has the marker `late <id>`.
  -- Markers are in the sorted set `<record>:t`, with the tombstones (see `tombstones.lua`).
  local last_token = sub(stored, {{token}})
  if last_token ~= sub(stored, {{granted}}) then break end
  local is_late =
    tombstones_extra ~= '' and call('ZSCORE', key .. ':t', 'late ' .. sub(stored, {{id}}))
  if is_late then break end

  -- 2. Parse the first waiter. An exclusive one without a minimum hold is (see `queue.lua`):
  --   <ticket expiry> <since> <channel> 0 0 <ttl> <id> 0 - <holder>
  -- In the patterns, `()` captures an offset.
  local queue_key = key .. ':w'
  local waiter = call('HGET', queue_key, head)
  if not waiter then break end
  local mode_start = string.find(waiter, ' 0 0 ', {{WAITER_CHANNEL_START}}, true)
  if not mode_start then break end
  local ttl, id_start = match(waiter, '^(%d+) ()', mode_start + {{WAITER_MODE_LEN}})
  if not id_start then break end
  local holder_start = match(waiter, '^ 0 %- ()', id_start + {{ID_LEN}})
  if not holder_start then break end
  local channel = sub(waiter, {{WAITER_CHANNEL_START}}, mode_start - 1)
  local waiter_id = sub(waiter, id_start, id_start + ({{ID_LEN}} - 1))

  -- 3. Check that the waiter is alive. Its own ticket must not have expired, or that of its whole
  -- process, which is a marker under the name of its channel.
  local has_live_ticket = sub(waiter, 1, {{TIME_LEN}}) > now
    or (call('ZSCORE', key .. ':t', channel) or 0) - now > 0
  if not has_live_ticket then break end

  -- Its process must be subscribed. If the ACL forbids counting subscribers, the result of
  -- `PUBLISH` decides below, except in a Cluster, where that leaves out other nodes. On a server
  -- that lacks `acl_check_cmd`, the result is an error text, which counts as allowed.
  local _, may_count_subscribers = pcall(redis.acl_check_cmd, 'PUBSUB', 'NUMSUB', channel)
  if may_count_subscribers == false then
    if {{cluster}} then break end
  elseif redis.pcall('PUBSUB', 'NUMSUB', channel)[2] == 0 then
    break
  end

  -- 4. Tell the waiter of its grant. Tokens must increase even if the clock does not.
  local token = now
  if last_token >= now then token = string.format('%016d', last_token + 1) end

  -- Another process may be dead, so its waiter gets only an offer: a short lease that it extends.
  local message =
    'grant ' .. waiter_id .. ' ' .. token .. ' ' .. now .. ' ' .. ttl .. ' ' .. epoch_column .. key
  if channel ~= caller_channel and tonumber(ttl) > {{offer_ttl}} then
    message, ttl = 'look ' .. waiter_id, {{offer_ttl}}
  end

  -- The message must not reach replicas, whose subscribers are not counted here.
  pcall(redis.set_repl, redis.REPL_NONE)
  local receivers = redis.pcall('PUBLISH', channel, message)
  pcall(redis.set_repl, redis.REPL_ALL)
  if type(receivers) ~= 'number' or receivers <= 0 then break end

  -- 5. Remove the waiter, and write its lease into the record.
  call('HDEL', queue_key, head, waiter_id)

  -- `tombstones_extra` is empty, or `t<expiry of the last one>`.
  local extras = sub(tombstones_extra, 2) > now and tombstones_extra or ''
  if waiter_count ~= '1' then
    extras = extras .. 'q' .. (head + 1) .. '.' .. tail .. '.' .. (waiter_count - 1) .. '.0.0'
  end
  local record_start = '{{MAGIC}} {{HAS_EXTRAS}} '
  if extras == '' then
    -- The same dash serves as the flag, and fills the empty column.
    record_start, extras = '{{MAGIC}} {{NO_EXTRAS}} ', '{{NO_EXTRAS}}'
  end

  -- The holder's id follows the released ids, so one slice drops the oldest and adds the holder's.
  local released_ids = sub(stored, {{first released}} + {{SHORT_ID_LEN}}, {{last short_id}})
  local expiry = string.format('%016d', now + ttl)
  local new_record = record_start .. epoch_column .. token .. ' ' .. expiry .. ' ' .. now .. ' '
    .. released_ids .. waiter_id .. ' 0 ' .. extras .. ' ' .. sub(waiter, holder_start)
  -- The placeholder appends `PX <ms>`, unless keys in use get no TTL.
  call('SET', key, new_record{{ttl_option}})
  return now
until true
