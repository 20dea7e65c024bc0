-- The keys, arguments and shared state of the heartbeat script. It consists of the files in this
-- folder, with this one first. `main.lua` has the steps and the replies.
--
-- A heartbeat renews a client process's entry in the registry, which lists who may hold leases.
-- After a restart, failover or flush, the server begins a new epoch. That stays closed to new locks
-- (the quarantine) until each listed process has reclaimed its leases, by storing them again, or
-- can no longer hold any. For an absent process, others reclaim the leases that its manifest lists.
-- The server can lose the registry and the manifests too, so processes keep copies of them, and
-- upload those to the new epoch.
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `../mod.rs`). Names from other files:
--   ../clock.lua  now

-- A string: `<epoch id> <start> <closed until, or 0 if open>`, in a Cluster followed by the time of
-- the write. An operator may set it to `open`. Other scripts call this key `EPOCH_KEY`.
local epoch_key = KEYS[1]
-- A sorted set of processes, scored by the time until which they may hold leases.
local registry_key = KEYS[2]
-- The same for the processes of an earlier epoch that have not returned yet.
local awaited_key = KEYS[3]
-- These three are described in `manifests.lua`.
local manifests_key = KEYS[4]
local head_expiries_key = KEYS[5]
local item_expiries_key = KEYS[6]

local now_us = tonumber(now)

-- Parses what the caller knows of this epoch. The text begins with one of these:
--
--   text          kind    meaning
--   <start>       'same'  an earlier heartbeat has returned this start time
--   new           'new'   the caller knows nothing yet
--   back          'back'  the caller returns to this server from a later epoch elsewhere
--   kept <start>  'kept'  the epoch was open before the registry moved to another Cluster slot
--
-- After the registry has moved, these may follow:
--
--   as <earlier_id>  the caller knew the epoch under this id, so it may be a different epoch
--   after <flushes>  the server's flush count at the caller's last heartbeat
local function parse_known_epoch(text)
  local start = string.match(text, '^%d+')
  return {
    kind = start and 'same' or string.match(text, '^%a+'),
    start = start or string.match(text, '^kept (%d+)'),
    earlier_id = string.match(text, ' as (%x+)'),
    flushes = tonumber(string.match(text, ' after (%d+)$') or ''),
  }
end

-- Three lists follow the 29 fixed arguments. Each of their items has three arguments:
--
--   manifest pieces to upload          process, number, text
--   the caller's copy of the registry  process, TTL (negative if it has expired), manifest head
--   entries that it has seen removed   the same
local removal_count, piece_count = ARGV[28], ARGV[29]
local pieces_index = 30
local copy_index = pieces_index + 3 * piece_count
local removals_index = #ARGV + 1 - 3 * removal_count

-- The process that sends this heartbeat. "It" means that process.
local caller = {
  epoch_id = ARGV[1],
  known_epoch = parse_known_epoch(ARGV[2]),
  name = ARGV[3],
  -- The expiry of its entry as it last saw it, or empty. Only that entry may be shortened.
  registered_until = ARGV[4],
  -- The TTL of its entry, if the epoch is open and the server has no replicas. 0 asks for no entry.
  standalone_entry_ttl = ARGV[5],
  -- The TTL in all other cases, where an old primary may keep serving it.
  full_entry_ttl = ARGV[6],
  -- Whether it wants no entry in either case, as when it shuts down.
  is_deregistering = ARGV[6] == '0',
  min_quarantine = ARGV[7],
  -- The latest time that it has seen on any server's clock.
  latest_time = ARGV[8],
  -- Whether it wants a copy of the registry:
  --   empty     no
  --   all       yes
  --   a number  yes, but a summary will do if there are more entries than that
  read_limit = ARGV[9],
  -- The head of its manifest (see `manifests.lua`), without the first three words, which the script
  -- adds. Empty if it uses no manifests.
  manifest_tail = ARGV[10],
  -- The third word: how it finds the primary, such as `sentinels`. The first of these two is for a
  -- server without replicas.
  setup = ARGV[11],
  setup_with_replicas = ARGV[12],
  -- A line `<manifest number> <process>` for each absent process whose leases it has reclaimed.
  reclaimed_for = ARGV[13],
  -- Whether it is about to reclaim its own leases, so that the epoch must await its next call.
  is_reclaiming = ARGV[14] == 'reclaiming',
  -- A line `<time to keep> <lease id>` for each revocation that it reports.
  revocations = ARGV[15],
  -- `<epoch> <time>` of its copy of the whole registry, or empty if it has none.
  copy_origin = ARGV[16],
  -- What it knows of a registry that was too large to copy (see `update_unnamed` in `fleet.lua`).
  fleet_summary = ARGV[17],
  -- How long it would get to reclaim for absent processes (see `assignment.lua`).
  assignment_ttl = ARGV[18],
  -- Whether that work has made progress since its last call.
  has_progressed = ARGV[19] == '1',
  -- How many replicas a promoted server needs to begin its epoch; 0 if a majority names it primary.
  needed_replicas = tonumber(ARGV[20]),
  -- Since when all replicas that the Sentinels know, including the old primary, have been following
  -- this server. Nil if that is unknown.
  followed_since = tonumber(ARGV[21]),
  -- Whether its Sentinels have failed over since it last saw an open epoch.
  has_failed_over = ARGV[22] == '1',
  -- Empty, or `<how long ago its copy of the registry was read> <the lag then>` (see `lag.lua`).
  copy_age = ARGV[23],
  -- The start of the names of the channels for registry entries (see `publish.lua`).
  channel_prefix = ARGV[24],
  -- The TTL of its entry so far. A longer one is published on those channels.
  previous_ttl = tonumber(ARGV[25]),
  -- Whether the new pieces of its manifest must be published too.
  publishes_pieces = ARGV[26] == '1',
  -- Whether it only sends queries. Its settings may differ from those of the holders.
  only_queries = ARGV[27] == '1',
  -- Whether it has sent a copy of the registry that has entries.
  has_copy = copy_index ~= removals_index,
  -- The manifest pieces that it uploads, as `pieces[process][number]`.
  pieces = {},
}

for i = pieces_index, copy_index - 1, 3 do
  local process, number, text = ARGV[i], tonumber(ARGV[i + 1]), ARGV[i + 2]
  caller.pieces[process] = caller.pieces[process] or {}
  caller.pieces[process][number] = text
end

-- What `INFO` says about the server. `info.lua` lists the fields.
local server = {}

-- The epoch's state, as strings in the format of `epoch_key`. `epoch.lua` sets both.
local epoch_start, closed_until

-- The value of `closed_until` in an open epoch.
local OPEN = '0'

local function is_open()
  return closed_until == OPEN
end

-- For the reply: pairs of an absent process and the manifest head that the caller should reclaim.
local to_reclaim = {}
-- For the reply: pairs of a process whose manifest lacks pieces, and its last stored piece.
local to_upload = {}
-- How many more bytes of manifests the reply may carry.
local bytes_left = {{MAX_REPLY_BYTES}}
