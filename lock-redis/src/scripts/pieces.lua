-- Reads what a process lacks of the manifests of others. KEYS: the manifests, and the sorted set of what lasts; see `heartbeat/manifests.lua`.
-- ARGV: when the last revocation came that the caller knows of; then pairs of a process and the last piece of it that the caller has.
-- Answers {when the last revocation came, all revocations with their ends if that is news, {manifest, the number of the first piece that
-- follows, pieces} for each process}, with about 512 KB of pieces in all.
local manifests, revoked, copies, room = KEYS[1], {}, {}, 512 * 1024
local stamp = redis.call('HGET', manifests, 'revoked') or ''
local lasting = stamp ~= ARGV[1] and redis.call('ZRANGE', KEYS[2], 0, -1, 'WITHSCORES') or {}
for i = 1, #lasting, 2 do
  local id = string.match(lasting[i], '^revoked (%x+)$')
  if id then revoked[#revoked + 1] = {id, lasting[i + 1]} end
end
for i = 2, #ARGV, 2 do
  local manifest, id, pieces = redis.call('HGET', manifests, ARGV[i]) or '', string.match(ARGV[i], '^%x*'), {}
  local first, last = string.match(manifest, '^[^\n]*%a(%d+)x(%d+)\n')
  first = math.max(first or 0, ARGV[i + 1] + 1)
  for n = first, last or 0 do
    local piece = room > 0 and redis.call('HGET', manifests, id .. ' ' .. n)
    if not piece then break end
    pieces[#pieces + 1], room = piece, room - #piece
  end
  copies[#copies + 1] = {manifest, first, pieces}
end
return {stamp, revoked, copies}
