-- Precedes each script, since the real server lacks the simulated one's uptime, replicas and Cluster.
-- `INFO` returns the simulated sections, which are the last three of ARGV, except for a `-`.
local redis = (function(real)
  local info = {}
  info.commandstats = table.remove(ARGV)
  info.replication = table.remove(ARGV)
  info.server = table.remove(ARGV)
  local function telling(call)
    return function(command, ...)
      if command == 'INFO' and info[(...)] ~= '-' then return info[(...)] end
      return call(command, ...)
    end
  end
  return setmetatable({call = telling(real.call), pcall = telling(real.pcall)}, {__index = real})
end)(redis)
