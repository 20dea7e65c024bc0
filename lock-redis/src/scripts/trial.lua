-- Does once what the scripts of locks do, with names under which nothing stands, and stores nothing.
-- KEYS: as a record's. ARGV: 1 the epoch id, empty if no script is to look for it.
-- Answers what the server refuses: pairs of a command and why. `BULK` means the commands that only groups in bulk need.
local refused = {}
local function try(...)
  local answer = redis.pcall(...)
  if type(answer) ~= 'table' or not answer.err then return answer end
  table.insert(refused, (...))
  table.insert(refused, answer.err)
end

try('TIME')
if ARGV[1] ~= '' then
  local info = try('INFO', 'server')
  local process = info and string.match(info, 'run_id:(%x+)')
  if info and not process then
    refused = {'INFO', 'no run_id'}
  elseif info and string.sub(process, 1, 12) ~= string.sub(ARGV[1], 1, 12) then
    refused = {'PROXY', 'another run_id'}
  end
end
local record, beside, sorted = KEYS[1], KEYS[1] .. ':w', KEYS[1] .. ':x'
try('GET', record)
try('SET', record, '', 'XX')
try('SETRANGE', record, 0, '')
try('PEXPIRE', record, 1)
try('DEL', record, beside, sorted)
try('HGET', beside, '-')
try('HDEL', beside, '-')
try('ZADD', sorted, 'XX', 0, '-')
try('ZREM', sorted, '-')
try('ZSCORE', sorted, '-')
try('ZRANGE', sorted, 0, 0)
try('ZRANGEBYSCORE', sorted, 0, 0)
try('ZREMRANGEBYSCORE', sorted, 0, 0)
for _, command in ipairs({{'MGET', record}, {'MSETNX', record, ''}, {'SCAN', '0'}}) do
  if select(2, pcall(redis.acl_check_cmd, unpack(command))) ~= true then
    table.insert(refused, 'BULK')
    table.insert(refused, command[1])
  end
end
return refused
