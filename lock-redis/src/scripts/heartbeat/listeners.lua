-- Publishes changes of the caller's entry in the registry, which lists who may hold leases. Other
-- processes keep copies, to restore it after a data loss. But they read it at most once per
-- heartbeat, which is too late if the server loses its data before then.
--
-- Telling all processes would make the traffic quadratic. So there are several channels: every
-- process subscribes to channel 0, and each further one has about half as many subscribers as the
-- one before. `recovery/manifest/entry_change.rs` has the format of a message.
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `../mod.rs`). Names from other files:
--   arguments.lua  now_us, caller, epoch_start

-- Returns the command's reply, or an empty table if the ACL forbids it. A denied call would add an
-- entry to the server's ACL log. Some servers lack `acl_check_cmd`, hence the `pcall`.
local function call_if_allowed(...)
  local _, is_allowed = pcall(redis.acl_check_cmd, ...)
  if is_allowed == false then return {} end
  return redis.pcall(...)
end

-- The last channel that has enough subscribers, or the first one if they can't be counted.
local function pick_channel()
  local channels = {}
  for number = 0, {{LAST_ENTRY_CHANNEL}} do
    table.insert(channels, caller.channel_prefix .. number)
  end

  -- The reply alternates between channels and their counts.
  local counts = call_if_allowed('PUBSUB', 'NUMSUB', unpack(channels))
  for i = #channels, 2, -1 do
    if (counts[2 * i] or 0) >= {{MIN_LISTENERS}} then return channels[i] end
  end
  return channels[1]
end

-- The pieces of its own manifest (its list of leases) that the caller uploads, by number.
local function own_uploads()
  return caller.pieces[caller.name] or {}
end

-- `kind` is 'entered' or 'left'. The message includes the manifest's head, and its newest pieces as
-- far as this call uploads them without a hole.
local function publish_change(channel, kind, expiry, manifest)
  local uploads = own_uploads()
  local first_piece = manifest.last_piece + 1
  while uploads[first_piece - 1] do first_piece = first_piece - 1 end

  local lines = {
    string.format('%s %s %d %d\n%s\n%s',
      kind, epoch_start, expiry - now_us, first_piece, caller.name, manifest.text),
  }
  for number = first_piece, manifest.last_piece do table.insert(lines, uploads[number]) end
  call_if_allowed('PUBLISH', channel, table.concat(lines, '\n') .. '\n')
end

-- Publishes the caller's entry, if a copy of the previous one may not protect its next leases.
-- `old_expiry` is nil if it had no entry.
local function publish_entry(old_expiry, expiry, entry_ttl, manifest)
  local is_much_later = expiry > (old_expiry or 0) + {{registration_margin}}
  local has_longer_ttl = entry_ttl > caller.previous_ttl
  local has_new_pieces = caller.publishes_pieces and next(own_uploads())
  if is_much_later or has_longer_ttl or has_new_pieces then
    publish_change(pick_channel(), 'entered', expiry, manifest)
  end
end

-- Publishes that the caller's entry was removed.
local function publish_removal(old_expiry, manifest)
  -- A process that deregisters for good can't correct an outdated copy later, so all must know.
  local has_deregistered = caller.full_entry_ttl == '0'
  local channel = has_deregistered and caller.channel_prefix .. 0 or pick_channel()
  publish_change(channel, 'left', math.max(old_expiry, now_us), manifest)
end
