-- Answers for each name in ARGV: its type, the last millisecond of its life, and its content.
local read = {
  none = function() return {} end,
  string = function(name) return {redis.call('GET', name)} end,
  hash = function(name) return redis.call('HGETALL', name) end,
  zset = function(name) return redis.call('ZRANGE', name, 0, -1, 'WITHSCORES') end,
}
local all = {}
for i, name in ipairs(ARGV) do
  local kind = redis.call('TYPE', name).ok
  all[i] = {kind, redis.call('PEXPIRETIME', name), read[kind](name)}
end
return all
