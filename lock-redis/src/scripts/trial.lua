-- Tries the commands that the other scripts use, without storing anything. A hosted service that
-- forbids one then fails when the client connects, and not halfway through a later script. It also
-- checks that scripts run on the server that the client has identified, which a proxy may prevent.
--
-- Keys:
--   1     a Redis key that does not exist
--   2..n  ignored; the client may declare keys of other slots, to detect a sharded server
-- Arguments:
--   1  the epoch id, which begins with the start of the server's `run_id` (see `server.lua`), or
--      empty if scripts don't read it from `INFO`
-- Reply, a flat array with any of these pairs:
--   a rejected command, the error message
--   'PROXY', a reason   scripts run on another server than the one that the client has identified
--   'BULK', a command   that command may be forbidden, so the client must do without the bulk
--                       variant of `group.lua`, which is only an optimization
--
-- Rust fills in each `{{placeholder}}` (see `mod.rs`).

local rejections = {}

local function reject(subject, reason)
  table.insert(rejections, subject)
  table.insert(rejections, reason)
end

-- Returns the command's reply, or nil if it was rejected.
local function try_command(command, ...)
  local reply = redis.pcall(command, ...)
  if type(reply) ~= 'table' or not reply.err then return reply end

  reject(command, reply.err)
end

-- Checks that scripts see the expected server. A mismatch is reported first, instead of any
-- rejection so far.
local function check_run_id(epoch_id)
  local info = try_command('INFO', 'server')
  if not info then return end

  local run_id = string.match(info, 'run_id:(%x+)')
  local expected_start = string.sub(epoch_id, 1, {{EPOCH_HALF_LEN}})
  if not run_id then
    rejections = { 'INFO', 'no run_id' }
  elseif string.sub(run_id, 1, {{EPOCH_HALF_LEN}}) ~= expected_start then
    rejections = { 'PROXY', 'another run_id' }
  end
end

try_command('TIME')
if ARGV[1] ~= '' then check_run_id(ARGV[1]) end

-- None of these keys exists, so the writes have no effect.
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
  -- Some servers lack `acl_check_cmd`, hence the `pcall`.
  local _, is_allowed = pcall(redis.acl_check_cmd, unpack(command))
  if is_allowed ~= true then reject('BULK', command[1]) end
end

return rejections
