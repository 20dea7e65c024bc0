-- KEYS: any number of lock keys. Answers {now, …} with 0 for a key that nobody uses, the text of what failed, or {the exclusive
-- lease as in `inspect.lua` or 0, permits taken, limit in use or 0, waiters}: its cost does not depend on how many hold a key or
-- wait for it. Shared leases that are over are removed on the way, so that the sums in the record are right.
local reply = {now}
for i, key in ipairs(KEYS) do
  FLOOR = ARGV[#KEYS + i] or FLOOR
  local ok, answer = pcall(function()
    local r = load(key)
    expire(r)
    if r.count > 0 and r.finite == 0 and r.waiting_finite > 0 then sweep(r) end
    if r.dirty then save(r) end
    if not alone(r) and r.used == 0 and r.count == 0 then return 0 end
    local lease = 0
    if alone(r) then
      lease = {0, 0, string.format('%d', r.last), string.format('%d', r.expiry), string.format('%d', r.granted), r.hold, r.holder}
    end
    local limit = r.finite > 0 and r.limit or r.count > 0 and r.waiting_finite > 0 and r.waiting_limit or 0
    return {lease, r.used, limit, r.count}
  end)
  if not ok and type(answer) == 'table' then answer = answer.err end
  reply[#reply + 1] = answer
end
return reply
