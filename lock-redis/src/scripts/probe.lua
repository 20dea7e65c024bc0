-- A readiness check. It runs the commands of a grant without any effect, so that whatever would
-- stop a grant stops this script too.
--
-- Keys:
--   1  a key that does not exist
-- Reply:
--   now

redis.call('GET', KEYS[1])
redis.call('SETRANGE', KEYS[1], 0, '')
redis.call('SET', KEYS[1], '', 'XX')
return now
