-- Reads the revocations and the manifest pieces that the caller lacks, so that it can restore them
-- if the server loses its data. See `heartbeat/manifests.lua`.
--
-- Keys:
--   1  the hash of manifests
--   2  the sorted set with the expiries of pieces and revocations
-- Arguments:
--   1  the time of the last revocation that the caller knows
--   then two for each process:
--      its name
--      the number of its last piece that the caller has
-- Reply, an array:
--   1  the time of the last revocation
--   2  {lease id, expiry} for every revocation, unless the caller is up to date
--   3  {manifest head, number of the first returned piece, pieces} for each process

local manifests_key = KEYS[1]
local revocations, manifests = {}, {}
local bytes_left = {{MAX_REPLY_BYTES}}

local last_revocation = redis.call('HGET', manifests_key, 'revoked') or ''
local entries = last_revocation ~= ARGV[1] and redis.call('ZRANGE', KEYS[2], 0, -1, 'WITHSCORES')
  or {}
for i = 1, #entries, 2 do
  local id = string.match(entries[i], '^revoked (%x+)$')
  if id then revocations[#revocations + 1] = { id, entries[i + 1] } end
end

for i = 2, #ARGV, 2 do
  local head = redis.call('HGET', manifests_key, ARGV[i]) or ''
  local process_id = string.match(ARGV[i], '^%x*')
  local pieces = {}

  local first, last = string.match(head, '^[^\n]*%a(%d+)x(%d+)\n')
  first = math.max(first or 0, ARGV[i + 1] + 1)
  for number = first, last or 0 do
    local piece = bytes_left > 0 and redis.call('HGET', manifests_key, process_id .. ' ' .. number)
    if not piece then break end
    pieces[#pieces + 1], bytes_left = piece, bytes_left - #piece
  end

  manifests[#manifests + 1] = { head, first, pieces }
end

return { last_revocation, revocations, manifests }
