-- The fast path for a handoff from an exclusive holder to an exclusive waiter at the head of the
-- queue, if neither has a minimum hold. It replies with `now`. Other cases fall through to
-- `release.lua`, which has the same keys and arguments.
--
-- This is part of `decide` in `group.lua`, which passes the record's text as `stored`.

local call, sub, match = redis.call, string.sub, string.match

if stored and sub(stored, {{first id}}, {{first hold + 1}}) == ARGV[1]
  and sub(stored, {{expiry}}) > now
then
  local key = KEYS[1]
  local tombstones, head, tail, count =
    match(stored, '^(t?%d*)q(%d+)%.(%d+)%.(%d+)%.0%.0 ', {{first hold + 2}})

  if head and sub(stored, 1, {{first epoch - 1}}) == '{{MAGIC}} {{HAS_EXTRAS}} '
    -- The record is from this epoch, and there is no quarantine.
    and sub(stored, {{first epoch}}, {{last epoch + 1}}) == ARGV[2]
    -- Any other token may have been reclaimed, and be below the floor, which is not read here.
    and sub(stored, {{token}}) == sub(stored, {{granted}})
    and not (tombstones ~= '' and call('ZSCORE', key .. ':t', 'late ' .. sub(stored, {{id}})))
  then
    local queue = key .. ':w'
    local waiter = call('HGET', queue, head)
    if waiter then
      -- An exclusive waiter has 0 permits and limit 0 after its channel (see `queue.lua`).
      -- `channel` and `id` first hold an offset, and then the text.
      local channel = string.find(waiter, ' 0 0 ', {{WAITER_CHANNEL_START}}, true)
      local ttl, id = nil, nil
      if channel then
        ttl, id = match(waiter, '^(%d+) ()', channel + {{WAITER_MODE_LEN}})
        channel = sub(waiter, {{WAITER_CHANNEL_START}}, channel - 1)
      end

      local holder_start
      if id then
        holder_start = match(waiter, '^ 0 %- ()', id + {{ID_LEN}})
        id = sub(waiter, id, id + ({{ID_LEN}} - 1))
      end

      -- Tokens must increase even if the clock does not.
      local last_token, token = sub(stored, {{token}}), now
      if last_token >= now then token = string.format('%016d', last_token + 1) end

      -- As `has_live_ticket` in `queue.lua`.
      if holder_start and (sub(waiter, 1, {{TIME_LEN}}) > now
        or (call('ZSCORE', key .. ':t', channel) or 0) - now > 0)
      then
        -- As `has_subscriber`.
        local receivers =
          select(2, pcall(redis.acl_check_cmd, 'PUBSUB', 'NUMSUB', channel)) == false
            and ({{cluster}} and 0 or 1)
          or redis.pcall('PUBSUB', 'NUMSUB', channel)[2]

        -- As `serve_waiters` and `publish`: a waiter of another process gets only an offer.
        if receivers ~= 0 then
          local message =
            'grant ' .. id .. ' ' .. token .. ' ' .. now .. ' ' .. ttl .. ' ' .. ARGV[2] .. key
          if channel ~= ARGV[3] and tonumber(ttl) > {{offer_ttl}} then
            message, ttl = 'look ' .. id, {{offer_ttl}}
          end

          pcall(redis.set_repl, redis.REPL_NONE)
          receivers = redis.pcall('PUBLISH', channel, message)
          pcall(redis.set_repl, redis.REPL_ALL)
        end

        -- Nothing has been written so far, so an unreachable waiter can still fall through.
        if type(receivers) == 'number' and receivers > 0 then
          call('HDEL', queue, head, id)

          local extras = sub(tombstones, 2) > now and tombstones or ''
          if count ~= '1' then
            extras = extras .. 'q' .. head + 1 .. '.' .. tail .. '.' .. count - 1 .. '.0.0'
          end
          local record_start = '{{MAGIC}} {{HAS_EXTRAS}} '
          if extras == '' then
            record_start, extras = '{{MAGIC}} {{NO_EXTRAS}} ', '{{NO_EXTRAS}}'
          end

          local new_record = record_start .. ARGV[2]
            .. token .. ' ' .. string.format('%016d', now + ttl) .. ' ' .. now .. ' '
            .. sub(stored, {{first released}} + {{SHORT_ID_LEN}}, {{last short_id}})
            .. id .. ' 0 ' .. extras .. ' ' .. sub(waiter, holder_start)
          call('SET', key, new_record{{ttl_option}})
          return now
        end
      end
    end
  end
end
