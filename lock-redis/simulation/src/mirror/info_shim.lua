-- Stands before a script whose real server lacks the replicas or the Cluster of the imitated one.
-- It answers `INFO` with the imitation's sections, which are the last three of ARGV.
local redis = (function(real)
  local info = {}
  info.commandstats = table.remove(ARGV)
  info.replication = table.remove(ARGV)
  info.server = table.remove(ARGV)
  local function telling(call)
    return function(command, ...)
      if command == 'INFO' then return info[(...)] end
      return call(command, ...)
    end
  end
  return setmetatable({call = telling(real.call), pcall = telling(real.pcall)}, {__index = real})
end)(redis)
