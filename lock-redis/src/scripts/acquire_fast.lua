-- The fast path for an exclusive request on a key that another id holds exclusively. It rejects a
-- try or queues a waiter without parsing the record. Other cases fall through to `acquire.lua`,
-- which has the same keys, arguments and replies.
--
-- This is part of `decide` in `group.lua`, which passes the record's text as `stored`.

local call, sub, match, format = redis.call, string.sub, string.match, string.format
local key = KEYS[1]
local claim = ARGV[1]
local expiry = stored and sub(stored, {{expiry}})

if stored and expiry > now
  and sub(stored, {{epoch}}) == sub(ARGV[3], {{first epoch}})
  and sub(stored, 1, {{first flag - 1}}) == '{{MAGIC}} '
then
  local is_released = sub(stored, {{hold}}) == '{{HOLD_RELEASED}}'
  local released_ids =
    sub(stored, {{first released}}, is_released and {{last short_id}} or {{last released}})

  -- An id that the record knows is a retry or a reused id.
  if sub(stored, {{id}}) ~= sub(claim, 1, {{ID_LEN}})
    and not string.find(released_ids, sub(claim, 1, {{SHORT_ID_LEN}}), 1, true)
  then
    -- Capture only offsets. Matching to the end of the record would cost more than all the rest.
    local extras_start, extras_end = match(stored, '^%w+ ()%S+() ', {{first hold}})

    if ARGV[4] ~= '' then
      -- The extras must be empty, or end in a queue without a semaphore limit.
      local tombstones = ''
      local head, tail, count = '1', 0, 0
      local parsed_end = extras_end
      if string.byte(stored, extras_start) ~= {{NO_EXTRAS_BYTE}} then
        tombstones, head, tail, count, parsed_end =
          match(stored, '^(t?%d*)q(%d+)%.(%d+)%.(%d+)%.0%.0()', extras_start)
      end

      local queue = key .. ':w'
      if parsed_end == extras_end
        -- The queue needs no compaction.
        and tail - head <= 2 * count + {{QUEUE_SLACK}}
        -- A record with only a minimum hold has a short TTL, which `KEEPTTL` would keep.
        and not (is_released and count == 0)
        -- The id was not given up, and is not queued yet.
        and not (tombstones ~= '' and call('ZSCORE', key .. ':t', sub(claim, 1, {{ID_LEN}})))
        and not (count ~= 0 and call('HGET', queue, sub(claim, 1, {{ID_LEN}})))
      then
        -- As `enqueue` in `queue.lua`.
        local position = format('%d', tail + 1)
        local separator = string.find(ARGV[4], ' ', 1, true)
        call('HSET', queue,
          position, format('%016d', now + sub(ARGV[4], 1, separator)) .. ' ' .. now
            .. sub(ARGV[4], separator) .. ' 0 0 ' .. ARGV[2] .. ' ' .. claim,
          sub(claim, 1, {{ID_LEN}}), position)

        -- A busy queue needs its TTL renewed only now and then. In a slow one, polls renew it.
        if count == 0 or position % {{QUEUE_RENEWAL_STRIDE}} == 0 then
          call('PEXPIRE', queue, '{{long_ttl_ms}}')
        end

        call('SET', key,
          '{{MAGIC}} {{HAS_EXTRAS}} ' .. sub(stored, {{first epoch}}, extras_start - 1)
            .. tombstones
            .. 'q' .. head .. '.' .. position .. '.' .. format('%d', count + 1) .. '.0.0'
            .. sub(stored, extras_end),
          'KEEPTTL')

        local waiters_ahead = math.min(position - head, count)
        return {
          {{ACQUIRE_QUEUED}}, now, waiters_ahead,
          waiters_ahead > 0 and {{REASON_QUEUE}} or {{REASON_LEASE}},
          expiry - now, sub(stored, {{granted}}), sub(stored, extras_end + 1),
        }
      end
    elseif string.byte(stored, extras_start) == {{NO_EXTRAS_BYTE}} then
      return {
        {{ACQUIRE_HELD}}, now, {{REASON_LEASE}},
        expiry - now, sub(stored, {{granted}}), sub(stored, extras_end + 1),
      }
    end
  end
end
