-- Computes until when an old primary may still serve a process, after this server has replaced it.
-- No lease may be extended here before then, since the old primary would not see the extension, and
-- would grant the key at the earlier expiry. `absent.lua` and `survey.lua` use these deadlines.
--
-- With Sentinel or Cluster, a process trusts its primary for `{{confirmation_ttl}}` after a
-- majority has confirmed it. Behind a single address, it relies on a configured margin instead.
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `../mod.rs`). Names from other files:
--   arguments.lua  now_us, caller, server, epoch_start

-- The renewal pause is the first second of every epoch, in which no lease is extended. No deadline
-- is earlier than its end.
local function renewal_pause_end()
  return epoch_start + {{renewal_pause}}
end

local function is_in_renewal_pause()
  return now_us < renewal_pause_end()
end

-- The deadline for a known process. Its manifest (its list of leases) says in `setup` how it finds
-- the primary.
local function old_primary_deadline(manifest)
  local deadline
  if manifest.setup == 'sentinels' then
    -- The process trusts the old primary until it next asks the Sentinels, or until that server
    -- becomes a replica of this one.
    local demoted_at = caller.followed_since or math.huge
    deadline = math.min(renewal_pause_end() + {{confirmation_ttl}}, demoted_at)
  else
    -- With replicas behind one address, `setup` is the margin. `alone` and `cluster` have none.
    local margin = tonumber(manifest.setup) or 0
    deadline = math.min(manifest.written, tonumber(epoch_start)) + margin
  end
  return math.max(renewal_pause_end(), deadline)
end

-- The deadline for a process that is in no registry, or false if the server can't tell. Such a
-- process is assumed to have the caller's settings.
local function unknown_process_deadline(own_manifest)
  -- The setting `full_quarantine()` uses no manifests, so every process counts as unknown.
  local has_full_quarantine = not own_manifest
  local confirmation_end = epoch_start + {{confirmation_ttl}}

  if caller.setup == 'sentinels' and (server.may_be_successor or has_full_quarantine) then
    local demoted_at = caller.followed_since or math.huge
    return math.max(renewal_pause_end(), math.min(confirmation_end, demoted_at))
  end

  if has_full_quarantine and server.may_be_successor then
    if {{cluster}} then return confirmation_end end
    -- Behind one address, the caller waits for its margin.
    return false
  end
  return renewal_pause_end()
end
