-- Part of `group.lua`. Before a token can be forgotten, the floor is raised to now, once for all. `floor` says where it was: `below`
-- now or `ahead`. It is `none` if it can't be raised, or is needed and missing: see `ensure_floor`.
floor = call('SET', FLOOR, now, 'GET'{{if_there}}{{in_use}})
if not floor then
  floor = {{no_floor}}
elseif floor.err then
  floor = 'none'
elseif floor < now then
  floor = 'below'
else
  redis.call('SET', FLOOR, floor{{in_use}})
  floor = 'ahead'
end
