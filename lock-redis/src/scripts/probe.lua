-- A readiness check. It runs a read and two writes without any effect, so it fails if the server
-- rejects writes. It detects few missing permissions.
--
-- Keys:
--   1  a key that does not exist
-- Reply:
--   now

redis.call('GET', KEYS[1])
redis.call('SETRANGE', KEYS[1], 0, '')
redis.call('SET', KEYS[1], '', 'XX')
return now
