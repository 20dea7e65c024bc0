-- The steps of a heartbeat, and its answer.
local ANOTHER_EPOCH, BEGAN_AGAIN, REGISTERED, UNCONFIRMED = 0, 1, 2, 3

server.replication = server_is(caller.epoch_id)
if not server.replication then return {ANOTHER_EPOCH} end
-- A server that restarts forgets its promotion.
server.may_be_successor = was_promoted(server.replication) or caller.has_failed_over
count_replicas()

if {{cluster}} then
  -- A registry with a new name is missing whether the server was flushed or not.
  local flushes = count_flushes()
  check_earlier_id(flushes)
  if caller.flushes and caller.flushes ~= flushes then return {BEGAN_AGAIN} end
  server.replication = string.format('%s\r\nflushes:%d', server.replication, flushes)
  add_dummies()
end
local is_known, is_over = find_epoch()
if not is_known then return {BEGAN_AGAIN} end
-- The quarantine must not run while most Sentinels still confirm the old primary.
if is_over and server.may_be_successor and server.replicas < caller.needed_replicas then return {UNCONFIRMED} end
if is_over then begin_epoch() end

-- What the caller brings.
local own = read_manifest('n1 ' .. now .. ' ' .. (server.replicas > 0 and caller.setup_with_replicas or caller.setup) .. ' ' .. caller.manifest)
local was_open = closed == '0'
local is_alone = was_open and server.replicas == 0
store_revocations()
merge_remembered(own)
note_reclaimed()
if not was_open then
  await_unnamed(caller.fleet)
  prolong_quarantine()
end
local registered_until = register(own, is_alone)
register_older_versions()
remove_ended_entries()

-- The epoch opens when nobody is awaited, and its least quarantine is over.
local extends = known_extension()
local is_sample = is_first_second() or extends
local missing = entries(awaited, is_sample and -FEW or 0)
if #missing == 0 and at >= opens_at() then closed = '0' end
store_epoch()
keep_in_use(here, '{{keep}}')
keep_in_use(awaited, '{{keep}}')
tidy_manifests()

if closed == '0' then
  extends = own and (extends or since + {{renewal_pause}})
else
  extends = judge_awaited(missing, is_sample, extends, own)
end
for process in pairs(caller.pieces) do complete(process, stored_manifest(process)) end

local in_short = caller.reads ~= '' and summary(caller.name, caller.reads, closed ~= '0')
local others = caller.reads ~= '' and not in_short and read_registry(own) or {}
return {
  REGISTERED, now, since, closed == '0' and 0 or opens_at(), registered_until,
  -- Pairs of an awaited process and until when it is awaited at most.
  missing,
  others,
  is_alone and 1 or 0,
  -- From when leases may be extended, or 0 if that is not known.
  extends or 0,
  absent,
  -- In a Cluster it has the field `flushes` too: how often the server was flushed.
  server.replication,
  wanted,
  -- When the last revocation came.
  redis.call('HGET', manifests, 'revoked') or '',
  was_open and 1 or 0,
  in_short or {},
}
