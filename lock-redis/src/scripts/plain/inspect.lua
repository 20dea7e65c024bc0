-- Reads the lease on a plain key.
--
-- Key: the lock key
-- Reply:
--   {now, leases, waiters} as in `../inspect.lua`, with at most one lease and no waiters

return { now, { describe_lease(KEYS[1], redis.call('MGET', KEYS[1])[1]) }, {} }
