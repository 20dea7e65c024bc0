-- The fast path of one key that is held, asked for exclusively, in a known epoch; `v` is its record. Whoever may wait joins the
-- end of a queue of exclusive waiters. Whatever is special is left to `acquire.lua`.
local call, sub, match, format = redis.call, string.sub, string.match, string.format
local key, claim = KEYS[1], ARGV[1]
local ends = v and sub(v, {{expiry}})
if v and ends > now and sub(v, {{epoch}}) == sub(ARGV[3], {{first epoch}}) and sub(v, 1, 4) == 'lh1 ' then
  local is_released = sub(v, {{hold}}) == 'r'
  local known = sub(v, {{first released}}, is_released and {{first id + 15}} or {{last released}})
  if sub(v, {{id}}) ~= sub(claim, 1, 32) and not string.find(known, sub(claim, 1, 16), 1, true) then
    -- Where they are: a pattern that reads on to the end of a record costs more than all the rest.
    local extras, holder = match(v, '^%w+ ()%S+() ', {{first hold}})
    if ARGV[4] ~= '' then
      local tombs, head, tail, count, ends_at = '', '1', 0, 0, holder
      if string.byte(v, extras) ~= 45 then
        tombs, head, tail, count, ends_at = match(v, '^(t?%d*)q(%d+)%.(%d+)%.(%d+)%.0%.0()', extras)
      end
      local queue = key .. ':w'
      -- Where most places were left, `acquire.lua` tidies up. It also prolongs the short life of a record in its minimum hold.
      if ends_at == holder and tail - head <= 2 * count + 64 and not (is_released and count == 0)
        and not (tombs ~= '' and call('ZSCORE', key .. ':t', sub(claim, 1, 32)))
        and not (count ~= 0 and call('HGET', queue, sub(claim, 1, 32))) then
        local place, gap = format('%d', tail + 1), string.find(ARGV[4], ' ', 1, true)
        call('HSET', queue, place, format('%016d', now + sub(ARGV[4], 1, gap)) .. ' ' .. now .. sub(ARGV[4], gap)
          .. ' 0 0 ' .. ARGV[2] .. ' ' .. claim, sub(claim, 1, 32), place)
        -- A queue that never empties is kept by those that join it; one that waits long renews it itself.
        if count == 0 or place % 256 == 0 then call('PEXPIRE', queue, '{{keep}}') end
        call('SET', key, 'lh1 + ' .. sub(v, {{first epoch}}, extras - 1) .. tombs .. 'q' .. head .. '.' .. place .. '.'
          .. format('%d', count + 1) .. '.0.0' .. sub(v, holder), 'KEEPTTL')
        local ahead = math.min(place - head, count)
        return {3, now, ahead, ahead > 0 and 2 or 1, ends - now, sub(v, holder + 1)}
      end
    elseif string.byte(v, extras) == 45 then
      return {2, now, 1, ends - now, sub(v, holder + 1)}
    end
  end
end
