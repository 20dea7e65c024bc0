-- Reads other processes' manifests and the revoked lease ids, and writes nothing. The caller keeps
-- copies of both, so that it can restore them if the server loses its data.
--
-- A manifest lists the leases of one process. It consists of a head and of numbered pieces, which
-- never change, so only new ones are read.
--
-- Keys:
--   1  a hash with the fields `<process>` for a head, `<process id> <number>` for a piece, and
--      `revoked` for the time of the last revocation
--   2  a sorted set of expiries, in which each revocation is a member `revoked <lease id>`
-- Arguments:
--   1  the time of the last revocation that the caller knows
--   then two for each process:
--      its name, which begins with its id
--      the number of its last piece that the caller has
-- Reply, an array:
--   1  the time of the last revocation
--   2  {lease id, expiry} for every revocation, unless the caller is up to date
--   3  {manifest head, number of the first returned piece, pieces} for each process
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`).

local manifests_key, item_expiries_key = KEYS[1], KEYS[2]
-- The reply has a limited size. The caller gets the remaining pieces in a later call.
local bytes_left = {{MAX_REPLY_BYTES}}

local function read_revocations()
  local revocations = {}
  local entries = redis.call('ZRANGE', item_expiries_key, 0, -1, 'WITHSCORES')
  for i = 1, #entries, 2 do
    local item, expiry = entries[i], entries[i + 1]
    local id = string.match(item, '^revoked (%x+)$')
    if id then table.insert(revocations, { id, expiry }) end
  end
  return revocations
end

local function read_manifest(process, last_known_piece)
  local head = redis.call('HGET', manifests_key, process) or ''
  local process_id = string.match(process, '^%x*')

  -- The head's first line ends in `<first piece>x<last piece>`, if the manifest has pieces.
  local first, last = string.match(head, '^[^\n]*%a(%d+)x(%d+)\n')
  local first_wanted = math.max(first or 0, last_known_piece + 1)

  local pieces = {}
  for number = first_wanted, last or 0 do
    if bytes_left <= 0 then break end
    local piece = redis.call('HGET', manifests_key, process_id .. ' ' .. number)
    if not piece then break end

    table.insert(pieces, piece)
    bytes_left = bytes_left - #piece
  end
  return { head, first_wanted, pieces }
end

local last_revocation = redis.call('HGET', manifests_key, 'revoked') or ''
local revocations = {}
if last_revocation ~= ARGV[1] then revocations = read_revocations() end

local manifests = {}
for i = 2, #ARGV, 2 do table.insert(manifests, read_manifest(ARGV[i], ARGV[i + 1])) end

return { last_revocation, revocations, manifests }
