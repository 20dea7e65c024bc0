-- Counts the server's flushes and replicas for the heartbeat, from `INFO`.
--
-- Rust fills in each `{{placeholder}}` (see `../mod.rs`).

local function count_flushes()
  local stats = tostring(redis.pcall('INFO', 'commandstats'))
  local flushes = 0
  for calls in string.gmatch(stats, 'cmdstat_flush%a+:calls=(%d+)') do flushes = flushes + calls end
  return flushes
end

-- `INFO replication` also lists backups and similar tools, which have no port and report no offset.
-- Returns its text without their lines, the number of replicas, and the number of tools.
-- A line looks like `slave0:ip=10.0.0.2,port=6379,state=online,offset=42,lag=0`.
local function without_tools(info)
  local replica_count, tool_count = 0, 0
  local filtered = string.gsub(info, '\nslave%d+(:[^\n]*)', function(line)
    if string.find(line, ',port=0,.*,offset=0,') then
      tool_count = tool_count + 1
      return ''
    end
    replica_count = replica_count + 1
    return '\nslave' .. (replica_count - 1) .. line
  end)
  return filtered, replica_count, tool_count
end

-- Returns the number of real replicas, and the text of `INFO replication` with only those.
local function read_replicas(info)
  -- If the count is hidden, assume that there is a replica.
  local connected = tonumber(string.match(info, 'connected_slaves:(%d+)') or 1)
  if connected == 0 then return 0, info end

  local filtered, replica_count, tool_count = without_tools(info)
  local replicas = connected - tool_count
  -- In a Cluster, `connected_slaves` also counts a slot migration, which has no line.
  if {{cluster}} then replicas = replica_count end

  local corrected = string.gsub(filtered, 'connected_slaves:%d+', 'connected_slaves:' .. replicas)
  return replicas, corrected
end
