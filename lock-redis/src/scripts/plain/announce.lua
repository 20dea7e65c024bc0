-- Tells all processes that someone else has ended a lease.

-- In a Cluster, processes subscribe only to the channel whose messages may name a key.
local function announce_revocation(channel, id)
  redis.pcall('PUBLISH', channel .. ({{cluster}} and ':keys' or ''), 'revoked ' .. id)
end
