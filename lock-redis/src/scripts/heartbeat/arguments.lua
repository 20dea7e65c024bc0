-- The heartbeat of a client process: its keys, arguments and shared state. `main.lua` has the steps
-- and the replies.
--
-- A heartbeat renews the process's entry in the registry, which lists who may hold leases. A new
-- epoch (see `server.lua`) stays closed until each listed process has reclaimed its leases, or can
-- no longer hold one that the server lacks. The server can lose the registry too, so processes keep
-- copies of it, and bring them to the new epoch.

-- A string: `<epoch id> <start> <closed until, or 0 if open>`, in a Cluster followed by the time of
-- the write. An operator may set it to `open`. Other scripts know this key as `EPOCH_KEY`.
local epoch_key = KEYS[1]
-- A sorted set of processes, scored by the time until which they may hold leases.
local registry_key = KEYS[2]
-- The same for the processes of an earlier epoch that have not returned yet.
local awaited_key = KEYS[3]
-- These three are described in `manifests.lua`.
local manifests_key = KEYS[4]
local head_expiries_key = KEYS[5]
local item_expiries_key = KEYS[6]

-- `now` as a number.
local now_us = tonumber(now)

local caller = {
  epoch_id = ARGV[1],
  -- What it knows about this epoch:
  --   <start>       the start that an earlier heartbeat has returned
  --   new           nothing yet
  --   back          it returns to this server from a later epoch
  --   kept <start>  the epoch was open before the registry moved to another Cluster slot
  -- After such a move, these may follow:
  --   as <epoch id>    it knew the epoch under this id, so it may be a different epoch
  --   after <flushes>  the server's flush count at its last heartbeat
  known_epoch = ARGV[2],
  name = ARGV[3],
  -- The expiry of its entry, if this call may shorten that entry.
  registered_until = ARGV[4],
  -- How long it may hold leases, if the epoch is open and the server has no replicas.
  standalone_entry_ttl = ARGV[5],
  -- The same in all other cases, where an old primary may keep serving it.
  full_entry_ttl = ARGV[6],
  -- The minimum duration of a quarantine.
  min_quarantine = ARGV[7],
  -- The latest time that it has seen on any server's clock.
  latest_time = ARGV[8],
  -- Whether it wants a copy of the registry:
  --   empty     no
  --   all       yes
  --   a number  yes, but a summary will do if there are more entries than that
  read_limit = ARGV[9],
  -- The head of its manifest from `<number>` on, or empty if it does not use manifests.
  manifest_tail = ARGV[10],
  -- The `<setup>` for that head, if the server has no replicas and if it has some.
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
  -- What it remembers of a large fleet (see `fleet.lua`).
  fleet_summary = ARGV[17],
  -- How long its assignment to reclaim for absent processes would last (see `absent.lua`).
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
  -- Empty, or `<how long ago its copy of the registry was read> <the registry's lag then>`.
  copy_age = ARGV[23],
  -- The start of the names of the channels for registry entries (see `listeners.lua`).
  channel_prefix = ARGV[24],
  -- The TTL of its entry so far. A longer one is published there.
  previous_ttl = tonumber(ARGV[25]),
  -- Whether the new pieces of its manifest must be published too.
  publishes_pieces = ARGV[26] == '1',
  -- Whether it only sends queries. Its settings may differ from those of the holders.
  only_queries = ARGV[27] == '1',
  -- The index of the removed entries that it has seen, which are the last `ARGV[28]` entries of its
  -- copy of the registry.
  removals_index = #ARGV + 1 - 3 * ARGV[28],
  -- The manifest pieces that it uploads, by process and number. `ARGV[29]` is their count, and each
  -- has three arguments: process, number and text.
  pieces = {},
  -- The index at which its copy of the registry begins. Each entry has three arguments: process,
  -- the entry's TTL, and manifest head. The TTL is negative if the entry has expired since it was
  -- read.
  copy_index = 30 + 3 * ARGV[29],
}

for i = 30, caller.copy_index - 1, 3 do
  local process, number, text = ARGV[i], tonumber(ARGV[i + 1]), ARGV[i + 2]
  caller.pieces[process] = caller.pieces[process] or {}
  caller.pieces[process][number] = text
end

do
  local knows, flushes = string.match(caller.known_epoch, '^(.+) after (%d+)$')
  caller.known_epoch, caller.flushes = knows or caller.known_epoch, tonumber(flushes or '')
end

-- What the steps learn from `INFO`.
local server = {}
-- Both are strings, as stored in `epoch_key`.
local epoch_start, closed_until

-- For the reply: pairs of an absent process and the manifest head that the caller should reclaim.
local to_reclaim = {}
-- For the reply: pairs of a process whose manifest lacks pieces, and its last stored piece.
local to_upload = {}
-- How many more bytes of manifests the reply may carry.
local bytes_left = {{MAX_REPLY_BYTES}}
