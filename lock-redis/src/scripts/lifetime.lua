-- Sets the TTL of a hash or sorted set that holds leases or registered processes.
--
-- If the server may evict keys that have a TTL, the key is pinned instead: it gets no TTL. It may
-- still have one from before the eviction policy changed. A user who may not run `PERSIST` can't
-- remove that TTL, and extends it instead.
local function keep_in_use(key, ttl_ms)
  if not {{pinned}} then
    redis.call('PEXPIRE', key, ttl_ms)
  elseif select(2, pcall(redis.acl_check_cmd, 'PERSIST', key)) == false
    or type(redis.pcall('PERSIST', key)) == 'table'
  then
    redis.pcall('PEXPIRE', key, ttl_ms, 'GT')
  end
end
