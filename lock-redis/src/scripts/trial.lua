-- Tries the commands that the other scripts use, without storing anything. A hosted service that
-- forbids one then fails when the client connects, and not halfway through a later script.
--
-- Keys:
--   1     a record that does not exist
--   2..n  ignored; the client may declare keys of other slots, to detect a sharded server
-- Arguments:
--   1  the epoch id, or empty if scripts don't read it from `INFO`
-- Reply, a flat array with any of these pairs:
--   a rejected command, the error message
--   'PROXY', a reason   scripts run on another server than the one that the client has identified
--   'BULK', a command   it may be forbidden, but only the bulk variant of `group.lua` needs it

local rejections = {}

local function try_command(...)
  local reply = redis.pcall(...)
  if type(reply) ~= 'table' or not reply.err then return reply end

  table.insert(rejections, (...))
  table.insert(rejections, reply.err)
end

try_command('TIME')

if ARGV[1] ~= '' then
  local info = try_command('INFO', 'server')
  local run_id = info and string.match(info, 'run_id:(%x+)')
  if info and not run_id then
    rejections = { 'INFO', 'no run_id' }
  elseif info
    and string.sub(run_id, 1, {{EPOCH_HALF_LEN}}) ~= string.sub(ARGV[1], 1, {{EPOCH_HALF_LEN}})
  then
    rejections = { 'PROXY', 'another run_id' }
  end
end

local record, hash, sorted_set = KEYS[1], KEYS[1] .. ':w', KEYS[1] .. ':x'
try_command('GET', record)
try_command('SET', record, '', 'XX')
try_command('SETRANGE', record, 0, '')
try_command('PEXPIRE', record, 1)
try_command('DEL', record, hash, sorted_set)

try_command('HGET', hash, '-')
try_command('HDEL', hash, '-')

try_command('ZADD', sorted_set, 'XX', 0, '-')
try_command('ZREM', sorted_set, '-')
try_command('ZSCORE', sorted_set, '-')
try_command('ZRANGE', sorted_set, 0, 0)
try_command('ZRANGEBYSCORE', sorted_set, 0, 0)
try_command('ZREMRANGEBYSCORE', sorted_set, 0, 0)

-- These are only checked against the ACL, since running `MSETNX` would store a value.
for _, command in ipairs({ { 'MGET', record }, { 'MSETNX', record, '' }, { 'SCAN', '0' } }) do
  if select(2, pcall(redis.acl_check_cmd, unpack(command))) ~= true then
    table.insert(rejections, 'BULK')
    table.insert(rejections, command[1])
  end
end

return rejections
