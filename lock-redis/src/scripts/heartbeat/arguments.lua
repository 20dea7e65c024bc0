-- The keys and arguments of the heartbeat script. It consists of the files in this folder,
-- with this one first. `main.lua` has the steps and the replies.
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

local EPOCH_KINDS = { new = 'unknown', back = 'used_later_epoch', kept = 'open_before_move' }

-- Parses what the caller knows of this epoch. The text begins with one of these:
--
--   text          kind                meaning
--   <start>       'known'             an earlier heartbeat has returned this start time
--   new           'unknown'           this is the caller's first heartbeat in the epoch, or the
--                                     registry has moved while the epoch was closed
--   back          'used_later_epoch'  the caller returns from a later epoch on another server
--   kept <start>  'open_before_move'  it was open before the registry moved to another Cluster slot
--
-- After the registry has moved, these may follow:
--
--   as <earlier_id>  the caller knew the epoch under this id, so it may be a different epoch
--   after <flushes>  the server's flush count at the caller's last heartbeat
local function parse_known_epoch(text)
  local start = string.match(text, '^%d+')
  return {
    kind = start and 'known' or EPOCH_KINDS[string.match(text, '^%a+')],
    start = start or string.match(text, '^kept (%d+)'),
    earlier_id = string.match(text, ' as (%x+)'),
    flushes = tonumber(string.match(text, ' after (%d+)$') or ''),
  }
end

local function nil_if_empty(text)
  if text ~= '' then return text end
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
  -- Whether it only sends queries. Its settings may differ from those of the holders.
  only_queries = ARGV[27] == '1',
  min_quarantine = tonumber(ARGV[7]),
  -- The latest time that it has seen on any server's clock.
  latest_time = tonumber(ARGV[8]),
  -- The end of its manifest's head (see `manifests.lua`), or nil if it uses no manifests.
  manifest_tail = nil_if_empty(ARGV[10]),
  -- A line `<time to keep> <lease id>` for each revocation that it reports.
  revocations = ARGV[15],
  -- The manifest pieces that it uploads, as `pieces[process][number]`.
  pieces = {},
}

-- Its entry in the registry. A TTL of 0 asks for no entry.
caller.entry = {
  -- The expiry that it last saw, as the server spells it, or nil.
  seen_expiry = nil_if_empty(ARGV[4]),
  -- The TTL if the epoch is open and the server has no replicas.
  standalone_ttl = tonumber(ARGV[5]),
  -- The TTL in all other cases, where an old primary may keep serving it.
  full_ttl = tonumber(ARGV[6]),
  -- Whether it wants no entry in either case, as when it shuts down.
  is_deregistering = ARGV[6] == '0',
  -- The TTL before this call. If the new one is longer, `publish.lua` tells other processes.
  previous_ttl = tonumber(ARGV[25]),
  -- The start of the names of the channels for such messages.
  channel_prefix = ARGV[24],
  -- Whether new pieces of its manifest need such a message too.
  publishes_pieces = ARGV[26] == '1',
}

-- Its copy of the registry.
caller.copy = {
  -- Whether this call uploads one that has entries.
  is_uploaded = copy_index ~= removals_index,
  -- Whether it wants a new one.
  is_wanted = ARGV[9] ~= '',
  -- Above this many entries, a summary will do instead (see `fleet.lua`). Nil if it never will.
  summary_above = string.match(ARGV[9], '^%d+$'),
  -- What it knows of a registry that was too large to copy, which `fleet.lua` parses.
  report = ARGV[17],
}
-- In which epoch and when it has read the whole registry. Both are nil unless this is an exact copy
-- of what it read then, with a manifest for every entry.
caller.copy.epoch, caller.copy.time = string.match(ARGV[16], '^(%S+) (%d+)$')
-- How long ago the copy was read, and its lag then (see `lag.lua`). Both may be nil.
caller.copy.age, caller.copy.lag = string.match(ARGV[23], '^(%d+) (%d+)$')

-- How it finds the primary, and what it knows of a failover.
caller.failover = {
  -- The `setup` of its manifest, such as `sentinels`, for a server without and with replicas.
  setup = ARGV[11],
  setup_with_replicas = ARGV[12],
  -- How many replicas a promoted server needs to begin its epoch; 0 if a majority names it primary.
  needed_replicas = tonumber(ARGV[20]),
  -- Since when all replicas that the Sentinels know, including the old primary, have been following
  -- this server. Nil if that is unknown.
  demoted_at = tonumber(ARGV[21]),
  -- Whether its Sentinels have failed over since it last saw an open epoch.
  has_happened = ARGV[22] == '1',
}

-- Its reclaims.
caller.reclaim = {
  -- Whether it is about to reclaim its own leases, so that the epoch must await its next call.
  is_pending = ARGV[14] == 'reclaiming',
  -- A line `<manifest version> <process>` for each absent process whose leases it has reclaimed.
  done_for = ARGV[13],
  -- How long it would get to reclaim for absent processes (see `assignment.lua`).
  assignment_ttl = tonumber(ARGV[18]),
  -- Whether that work has made progress since its last call.
  has_progressed = ARGV[19] == '1',
}

for i = pieces_index, copy_index - 1, 3 do
  local process, number, text = ARGV[i], tonumber(ARGV[i + 1]), ARGV[i + 2]
  caller.pieces[process] = caller.pieces[process] or {}
  caller.pieces[process][number] = text
end
