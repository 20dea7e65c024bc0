-- Computes until when an old primary may still serve a process, after this server has replaced it.
-- No lease may be extended here before then, since the old primary would not see the extension, and
-- would grant the key at the earlier expiry. `absent.lua` and `survey.lua` use these deadlines.
--
-- With Sentinel or Cluster, a process trusts its primary for `{{confirmation_ttl}}` after a
-- majority has confirmed it. Behind a single address, it relies on a configured margin instead.
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `../mod.rs`). Names from other files:
--   arguments.lua  now_us, caller
--   state.lua      server, epoch_start

-- The renewal pause is the first second of every epoch, in which no lease is extended. No deadline
-- is earlier than its end.
local function renewal_pause_end()
  return epoch_start + {{renewal_pause}}
end

local function is_in_renewal_pause()
  return now_us < renewal_pause_end()
end

-- With Sentinels, a process trusts the old primary until its confirmation expires, or until that
-- server becomes a replica of this one. `confirmed_by` is the latest time of that confirmation.
local function sentinel_deadline(confirmed_by)
  local deadline =
    math.min(confirmed_by + {{confirmation_ttl}}, caller.failover.demoted_at or math.huge)
  return math.max(renewal_pause_end(), deadline)
end

-- The deadline for a known process. Its manifest (list of leases) says how it finds the primary.
local function old_primary_deadline(manifest)
  if manifest.uses_sentinels then return sentinel_deadline(renewal_pause_end()) end

  -- The margin counts from the process's last heartbeat. A manifest that seems newer than the epoch
  -- was stamped by the old primary, or by a clock that was ahead.
  local last_contact = math.min(manifest.written, tonumber(epoch_start))
  return math.max(renewal_pause_end(), last_contact + manifest.margin)
end

-- The deadline for a process that is in no registry, or nil if the server can't tell. Such a
-- process is assumed to have the caller's settings.
local function unknown_process_deadline()
  -- The setting `full_quarantine()` uses no manifests, so even long-time holders are unknown.
  local has_full_quarantine = not caller.manifest_tail

  if caller.failover.setup == 'sentinels' and (server.may_be_successor or has_full_quarantine) then
    return sentinel_deadline(epoch_start)
  end

  -- There is no old primary, or the manifests of its holders give their deadlines.
  if not (server.may_be_successor and has_full_quarantine) then return renewal_pause_end() end

  if {{cluster}} then return epoch_start + {{confirmation_ttl}} end
  -- Behind one address, only the caller knows the margin, and waits for it.
  return nil
end
