-- The fast path of one key with a queue, released by its exclusive holder without a minimum hold; `v` is its record. If the first
-- in the queue asked for the key alone, it is the next holder. Whatever is special is left to `release.lua`.
local call, sub, match = redis.call, string.sub, string.match
if v and sub(v, {{first id}}, {{first hold + 1}}) == ARGV[1] and sub(v, {{expiry}}) > now then
  local key = KEYS[1]
  local tombs, head, tail, count = match(v, '^(t?%d*)q(%d+)%.(%d+)%.(%d+)%.0%.0 ', {{first hold + 2}})
  -- The epoch is known, and nothing about it in doubt. A token that is not its time of grant may
  -- have been reclaimed, and be below the floor.
  if head and sub(v, 1, 6) == 'lh1 + ' and sub(v, {{first epoch}}, {{last epoch + 1}}) == ARGV[2]
    and sub(v, {{token}}) == sub(v, {{granted}})
    and not (tombs ~= '' and call('ZSCORE', key .. ':t', 'late ' .. sub(v, {{id}}))) then
    local queue = key .. ':w'
    local text = call('HGET', queue, head)
    if text then
      -- Behind the ticket's end and the time since when it waits, both of 16 digits.
      local channel, ttl, id = string.find(text, ' 0 0 ', 35, true), nil, nil
      if channel then
        ttl, id = match(text, '^(%d+) ()', channel + 5)
        channel = sub(text, 35, channel - 1)
      end
      local hold, holder
      if id then
        hold, holder = match(text, '^ (%w+) %- ()', id + 32)
        id = sub(text, id, id + 31)
      end
      local last, token = sub(v, {{token}}), now
      if last >= now then token = string.format('%016d', last + 1) end
      -- As `waits` and `serve` in `queue.lua`.
      if holder and (sub(text, 1, 16) > now or (call('ZSCORE', key .. ':t', channel) or 0) - now > 0) then
        -- As `tell` in `queue.lua`.
        local heard = select(2, pcall(redis.acl_check_cmd, 'PUBSUB', 'NUMSUB', channel)) == false
          and ({{cluster}} and 0 or 1) or redis.pcall('PUBSUB', 'NUMSUB', channel)[2]
        if heard ~= 0 then
          local message = 'grant ' .. id .. ' ' .. token .. ' ' .. now .. ' ' .. ttl .. ' ' .. ARGV[2] .. key
          if channel ~= ARGV[3] and tonumber(ttl) > {{offer}} then
            message, ttl = 'look ' .. id, {{offer}}
          end
          pcall(redis.set_repl, redis.REPL_NONE)
          heard = redis.pcall('PUBLISH', channel, message)
          pcall(redis.set_repl, redis.REPL_ALL)
        end
        if type(heard) == 'number' and heard > 0 then
          call('HDEL', queue, head, id)
          local extras = sub(tombs, 2) > now and tombs or ''
          if count ~= '1' then extras = extras .. 'q' .. head + 1 .. '.' .. tail .. '.' .. count - 1 .. '.0.0' end
          local flag = 'lh1 + '
          if extras == '' then flag, extras = 'lh1 - ', '-' end
          local record = flag .. ARGV[2] .. token .. ' ' .. string.format('%016d', now + ttl) .. ' ' .. now .. ' '
            .. sub(v, {{first released + 16}}, {{first id + 15}}) .. id .. ' ' .. hold .. ' ' .. extras .. ' ' .. sub(text, holder)
          call('SET', key, record{{in_use}})
          return now
        end
      end
    end
  end
end
