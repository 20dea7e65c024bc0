-- Part of `group.lua`. Before a token can be forgotten, the floor is raised to now, once for all. `floor` says what it was: `below`
-- now, `not below`, `refused`, or `none` where one is needed (see `ensure_floor`).
floor = call('SET', FLOOR, now, 'GET'{{if_there}}{{in_use}})
if not floor then
  floor = {{no_floor}}
elseif floor.err then
  floor = 'refused'
elseif floor < now then
  floor = 'below'
else
  redis.call('SET', FLOOR, floor{{in_use}})
  floor = 'not below'
end
