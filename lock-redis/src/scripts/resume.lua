-- KEYS: one lock key. ARGV: as `acquire.lua`, but 4 is the id of the exclusive lease that the new one replaces. Answers as that
-- script does; held for the reason 1 means that no such lease is live. Waiters of this epoch keep their places.
local want, from = { ttl = tonumber(ARGV[2]) }, ARGV[4]
want.id, want.hold, want.holder = string.match(ARGV[1], '^(%x+) (%d+) %- (.*)$')
local r = load(KEYS[1])
expire(r)

local function finish(reply)
  if r.dirty then save(r) end
  return reply
end

local mine = find(r, want.id)
if mine and (mine.permits or mine.hold == 'r') or not mine and is_gone(r, want.id) then return finish({4}) end

-- In a quarantine the old lease may be one that was resumed before, in writes that the server has lost.
local epoch_id = string.sub(ARGV[3], {{first epoch}})
local doubt = distrust({r}, epoch_id, ARGV[6])
if doubt == 'EPOCH' or not (doubt or ensure_floor(epoch_id)) then return finish({6}) end
if doubt then return finish({2, now, 3, doubt - at}) end

if mine then
  move_end(r, want.id, mine, math.max(mine.expiry, at + want.ttl), mine.hold)
  return finish({1, now, string.format('%d', mine.token), r.expiry - at})
end

-- Another process may have reclaimed it late, from a manifest that is older than the `detach`.
local old = not is_buried(r, 'late ' .. from) and find(r, from)
if not old or old.permits or old.hold == 'r' then return finish({2, now, 1, ''}) end
-- By the epoch id, reclaiming knows a lease of this epoch.
enter_epoch(r, epoch_id)
want.epoch_id = r.epoch_id
local token = mint({r}, epoch_id)
bury(r, {from})
grant(r, want, token)
if r.count > 0 and r.expiry < old.expiry then nudge(r) end
return finish({1, now, string.format('%d', token), want.ttl})
