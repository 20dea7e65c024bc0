-- The heartbeat of a process. It renews the process's entry in the registry, and decides whether the epoch is open. `main.lua` has its
-- steps and its answer. Times are in µs.

-- `<epoch id> <since> <until when it is closed, 0 if it is open>`, in a Cluster also when that was written. An operator may write `open`.
local life = KEYS[1]
-- The registry, and the processes of an earlier epoch that are not back yet. Both: process, to until when it may hold leases.
local here, awaited = KEYS[2], KEYS[3]
-- See `manifests.lua`.
local manifests, manifest_ends, lasting = KEYS[4], KEYS[5], KEYS[6]
-- What the first release writes when it connects. It is not given in a Cluster.
local older = KEYS[7]

local at = tonumber(now)

local caller = {
  epoch_id = ARGV[1],
  -- Since when it knows this epoch. `new` if it comes, `back` if it comes from a later one, `kept <since>` if it knows the epoch as open
  -- from a registry that had another name. One that has used such a registry in this epoch, open or not, adds ` after <flushes>`.
  -- Before that comes ` as <epoch id>` if it knows the epoch under another id, so that it may be another epoch.
  knows = ARGV[2],
  name = ARGV[3],
  -- The end of its entry, if this call may shorten that.
  registered_until = ARGV[4],
  -- For how long it may hold leases: on an open server without replicas, and where an old primary may go on.
  holds_for = ARGV[5],
  holds_for_elsewhere = ARGV[6],
  least_quarantine = ARGV[7],
  -- The latest time that it has seen on any server's clock.
  latest_time = ARGV[8],
  older_versions_hold_for = ARGV[9],
  -- `all` to get the registry with its manifests. A number to get it only if it is no longer than that, and else a summary. Or empty.
  reads = ARGV[10],
  -- The head of its manifest, from the number on. Empty if it neither writes nor reads manifests.
  manifest = ARGV[11],
  -- The field `setup` for that head.
  setup = ARGV[12],
  setup_with_replicas = ARGV[13],
  -- A line `<number of the manifest> <process>` for each absent process whose leases it has reclaimed.
  reclaimed_for = ARGV[14],
  -- Whether it is to be awaited until its next call.
  is_reclaiming = ARGV[15] == 'reclaiming',
  -- A line `<for how long> <lease id>` for each revocation that it brings.
  revocations = ARGV[16],
  -- `<epoch> <time>`: where and when it has read the whole registry that it remembers. Empty if it has not.
  copy_from = ARGV[17],
  -- What it remembers of a large fleet; see `fleet.lua`.
  fleet = ARGV[18],
  -- For how long its assignment to reclaim for the absent would last, and whether that work has gone on since its last call.
  assignment_lasts = ARGV[19],
  has_progressed = ARGV[20] == '1',
  -- How many replicas a promoted server needs for this call to begin its epoch. None if a majority names it.
  needed_replicas = tonumber(ARGV[21]),
  -- From when all replicas that the Sentinels know follow this server, and so the old primary too. Nil if that is not known.
  followed = tonumber(ARGV[22]),
  -- Whether its Sentinels have replaced a primary, and it has seen no open epoch since.
  has_failed_over = ARGV[23] == '1',
  -- The pieces of manifests that it brings, by process and number. `ARGV[24]` is their count, and three arguments follow for each.
  pieces = {},
  -- From this place on, three for each process that it remembers: name, for how long that may hold leases, the head of its manifest.
  first_remembered = 25 + 3 * ARGV[24],
}
for i = 25, caller.first_remembered - 1, 3 do
  local process, number, text = ARGV[i], tonumber(ARGV[i + 1]), ARGV[i + 2]
  caller.pieces[process] = caller.pieces[process] or {}
  caller.pieces[process][number] = text
end
do
  local knows, flushes = string.match(caller.knows, '^(.+) after (%d+)$')
  caller.knows, caller.flushes = knows or caller.knows, tonumber(flushes or '')
end

-- What the steps find out. `since` and `closed` are the text in `life`.
local server, since, closed = {}

-- What the steps collect for the answer, in pairs: an absent process and the head of its manifest, which the caller is to reclaim; a process
-- whose pieces are wanted and the last one that the server has. `room`: how many more bytes of manifests may go into the answer.
local absent, wanted, room = {}, {}, 512 * 1024

