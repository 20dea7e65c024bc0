-- The fast path for an exclusive request on a key that another id holds exclusively. It rejects a
-- single attempt, or appends a waiter to the queue, without parsing the whole record. Other cases
-- fall through to `acquire.lua`, which describes the keys, arguments and replies.
--
-- This is part of `decide` in `group.lua`, which passes the record's text as `stored`:
--
--   lh1 <flag> <epoch> <token> <expiry> <granted> <released><id> <hold> <extras> <holder>
--
-- The column `short_id` is the first half of `id`. The column `released` has the short ids of
-- earlier leases, and no space separates it from `id`. The hash `<record>:w` has the waiters by
-- position, with holes where some have left. The set `<record>:t` has the ended ids.
--
-- `record.lua` explains these columns. `{{expiry}}` expands to two arguments, the first and last
-- index of that column, and `{{first hold}}` to one index. Times have a fixed width, and are
-- compared as strings. Arithmetic on strings is deliberate: Lua converts them to numbers, which
-- saves the calls of `tonumber`.
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua  now

local call, sub, match, format = redis.call, string.sub, string.match, string.format

-- The loop runs once. Each `break` falls through to `acquire.lua`, before anything is written.
repeat
  if not stored then break end
  -- The claim is `<id> <minimum hold> - <holder>`. `ARGV[3]` is `lh1 - <epoch id>`, which has the
  -- layout of a record's start, so the same indexes apply. The last argument is empty for a single
  -- attempt, and `<ticket TTL> <channel>` for a waiter.
  local key, claim, ttl, ticket_and_channel = KEYS[1], ARGV[1], ARGV[2], ARGV[4]

  local expiry = sub(stored, {{expiry}})
  local is_held_in_this_epoch = expiry > now
    and sub(stored, {{epoch}}) == sub(ARGV[3], {{first epoch}})
    and sub(stored, 1, {{first flag - 1}}) == '{{MAGIC}} '
  if not is_held_in_this_epoch then break end

  -- `is_released` is about the current lease, not the column `released`: that lease was released,
  -- but still blocks the key for its minimum hold. Its id then counts among the released ones, so
  -- the slice extends past that column to include the adjacent `short_id`.
  local is_released = sub(stored, {{hold}}) == '{{HOLD_RELEASED}}'
  local released_ids =
    sub(stored, {{first released}}, is_released and {{last short_id}} or {{last released}})

  -- An id that the record knows is a retry or a reused id.
  local id = sub(claim, 1, {{ID_LEN}})
  if sub(stored, {{id}}) == id then break end
  if string.find(released_ids, sub(id, 1, {{SHORT_ID_LEN}}), 1, true) then break end

  -- The extras follow the hold, and the holder follows them. `()` captures an offset: matching to
  -- the end of the record would cost more than all the rest.
  local extras_start, extras_end = match(stored, '^%w+ ()%S+() ', {{first hold}})
  local has_extras = string.byte(stored, extras_start) ~= {{NO_EXTRAS_BYTE}}

  -- A single attempt is rejected. The reply ends in the retry delay, the grant time and the holder.
  if ticket_and_channel == '' then
    if has_extras then break end
    return {
      {{ACQUIRE_HELD}}, now, {{REASON_LEASE}},
      expiry - now, sub(stored, {{granted}}), sub(stored, extras_end + 1),
    }
  end

  -- The queue path begins here: the caller is a waiter.
  --
  -- Any extras must be `[t<expiry of the tombstones>]q<head>.<tail>.<waiters>.0.0`: a queue without
  -- a semaphore limit, and no shared leases.
  local tombstones_extra, head, tail, waiter_count = '', '1', 0, 0
  if has_extras then
    local parsed_end
    tombstones_extra, head, tail, waiter_count, parsed_end =
      match(stored, '^(t?%d*)q(%d+)%.(%d+)%.(%d+)%.0%.0()', extras_start)
    if not head or parsed_end ~= extras_end then break end
  end
  -- Extras of that form have at least one waiter.
  local has_waiters = has_extras

  local needs_compaction = tail - head > 2 * waiter_count + {{QUEUE_SLACK}}
  -- A record with only a minimum hold has a short Redis TTL, which `KEEPTTL` would keep.
  local has_short_ttl = is_released and not has_waiters
  if needs_compaction or has_short_ttl then break end

  -- The id may have a tombstone, which says that it has ended, or be queued already.
  local queue_key = key .. ':w'
  if tombstones_extra ~= '' and call('ZSCORE', key .. ':t', id) then break end
  if has_waiters and call('HGET', queue_key, id) then break end

  -- Append the waiter: `<ticket expiry> <since> <channel> <permits> <limit> <ttl> <claim>`.
  local position = format('%d', tail + 1)
  local space = string.find(ticket_and_channel, ' ', 1, true)
  local ticket_expiry = format('%016d', now + sub(ticket_and_channel, 1, space))
  local channel = sub(ticket_and_channel, space + 1)
  local waiter = ticket_expiry .. ' ' .. now .. ' ' .. channel .. ' 0 0 ' .. ttl .. ' ' .. claim
  call('HSET', queue_key, position, waiter, id, position)

  -- A busy queue needs its TTL renewed only now and then. In a slow one, polls renew it.
  if not has_waiters or position % {{QUEUE_RENEWAL_STRIDE}} == 0 then
    call('PEXPIRE', queue_key, '{{long_ttl_ms}}')
  end

  -- Only the record's flag and the queue's totals change.
  local new_record = '{{MAGIC}} {{HAS_EXTRAS}} ' .. sub(stored, {{first epoch}}, extras_start - 1)
    .. tombstones_extra
    .. 'q' .. head .. '.' .. position .. '.' .. format('%d', waiter_count + 1) .. '.0.0'
    .. sub(stored, extras_end)
  call('SET', key, new_record, 'KEEPTTL')

  -- The count is an upper bound, since the queue may have holes.
  local waiters_ahead = math.min(position - head, waiter_count)
  return {
    {{ACQUIRE_QUEUED}}, now, waiters_ahead,
    waiters_ahead > 0 and {{REASON_QUEUE}} or {{REASON_LEASE}},
    expiry - now, sub(stored, {{granted}}), sub(stored, extras_end + 1),
  }
until true
