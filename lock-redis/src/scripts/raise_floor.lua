-- Part of `group.lua`. Before a token can be forgotten, the floor is raised to now, once for all. `floor` is what it was. Where one is
-- needed and missing, it is `none`, which is greater than any time: see `ensure_floor`.
floor = redis.call('SET', FLOOR, now, 'GET'{{if_there}}{{in_use}})
if floor and floor > now then redis.call('SET', FLOOR, floor{{in_use}}) end
floor = floor or {{no_floor}}
