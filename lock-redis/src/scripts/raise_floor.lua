-- Inlined in `group.lua`. Raises the token floor to `now`, once for the whole batch, so that
-- records with tokens up to `now` may disappear. Sets `floor_state`, which that file describes.
-- With a quarantine, the write has the option `XX`, since only `ensure_floor` may create the floor.
floor_state = try_call('SET', floor_key, now, 'GET'{{xx_option}}{{ttl_option}})
if not floor_state then
  floor_state = {{missing_floor_state}}
elseif floor_state.err then
  floor_state = 'refused'
elseif floor_state < now then
  floor_state = 'below'
else
  -- Writing first saves a command in the usual case, but here it has to be undone.
  redis.call('SET', floor_key, floor_state{{ttl_option}})
  floor_state = 'not below'
end
