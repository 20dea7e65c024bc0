-- Counts the server's flushes and replicas for the heartbeat, from `INFO`. The shared table
-- `server` has these fields, of which `main.lua` sets the first and the last:
--
--   replication_info  the text of `INFO replication`, which the caller gets too
--   replicas          how many replicas are connected
--   may_be_successor  whether it may have replaced another primary, which could still be serving
--
-- Rust fills in each `{{placeholder}}` (see `../mod.rs`). Names from other files:
--   arguments.lua  server

local function count_flushes()
  local stats = tostring(redis.pcall('INFO', 'commandstats'))
  local flushes = 0
  for calls in string.gmatch(stats, 'cmdstat_flush%a+:calls=(%d+)') do flushes = flushes + calls end
  return flushes
end

-- Sets `server.replicas`, and removes all but real replicas from `server.replication_info`.
local function count_replicas()
  -- If the count is hidden, assume that there is a replica.
  local connected = string.match(server.replication_info, 'connected_slaves:(%d+)')
  server.replicas = tonumber(connected or 1)
  if server.replicas == 0 then return end

  -- `INFO` also lists backups and similar tools, which have no port and report no offset. Their
  -- lines are removed, and those of the replicas are renumbered.
  -- A line looks like `slave0:ip=10.0.0.2,port=6379,state=online,offset=42,lag=0`.
  local replica_count, tool_count = 0, 0
  local filtered = string.gsub(server.replication_info, '\nslave%d+(:[^\n]*)', function(line)
    if string.find(line, ',port=0,.*,offset=0,') then
      tool_count = tool_count + 1
      return ''
    end
    replica_count = replica_count + 1
    return '\nslave' .. (replica_count - 1) .. line
  end)

  -- In a Cluster, `connected_slaves` also counts a slot migration, which has no line.
  server.replicas = {{cluster}} and replica_count or server.replicas - tool_count
  server.replication_info =
    string.gsub(filtered, 'connected_slaves:%d+', 'connected_slaves:' .. server.replicas)
end
