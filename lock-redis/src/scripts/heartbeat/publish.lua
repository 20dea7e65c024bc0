-- Publishes a change of the caller's entry in the registry, which lists who may hold leases. Other
-- processes keep copies of the registry, to restore it after a data loss. They read it at most once
-- per heartbeat, so without this message a new entry could be lost before anybody has copied it.
--
-- One surviving copy is enough, and telling all processes would make the traffic quadratic. So each
-- change goes to one channel only, which has a few subscribers. There are numbered channels to pick
-- from: every process subscribes to channel 0, about half of them to channel 1, and so on.
--
-- A message includes the caller's manifest, the list of its leases, which consists of a head and
-- numbered pieces. `recovery/manifest/entry_change.rs` parses it:
--
--   <entered or left> <epoch start> <TTL of the entry> <number of the first piece below>
--   <name of the process>
--   <head>
--   <pieces>...
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `../mod.rs`). Names from other files:
--   arguments.lua  now_us, caller
--   state.lua      epoch_start

-- Returns the command's reply, or an empty table if the ACL forbids it. A denied call would add an
-- entry to the server's ACL log. Some servers lack `acl_check_cmd`, hence the `pcall`.
local function call_if_allowed(...)
  local _, is_allowed = pcall(redis.acl_check_cmd, ...)
  if is_allowed == false then return {} end
  return redis.pcall(...)
end

-- The last channel with enough subscribers. Channel 0 if there is none, or counting is denied.
local function pick_channel()
  local channels = {}
  for number = 0, {{LAST_ENTRY_CHANNEL}} do
    table.insert(channels, caller.entry.channel_prefix .. number)
  end

  -- The reply alternates between channels and their counts.
  local counts = call_if_allowed('PUBSUB', 'NUMSUB', unpack(channels))
  for i = #channels, 2, -1 do
    if (counts[2 * i] or 0) >= {{MIN_SUBSCRIBERS}} then return channels[i] end
  end
  return channels[1]
end

-- The pieces of the caller's own manifest that this heartbeat uploads, by number.
local function own_uploads()
  return caller.pieces[caller.name] or {}
end

-- `kind` is 'entered' or 'left'.
local function publish_change(channel, kind, expiry, manifest)
  -- Include the newest pieces, going back for as long as this heartbeat has uploaded them.
  local uploads = own_uploads()
  local first_piece = manifest.last_piece + 1
  while uploads[first_piece - 1] do first_piece = first_piece - 1 end

  local first_line = string.format('%s %s %d %d', kind, epoch_start, expiry - now_us, first_piece)
  local lines = { first_line, caller.name, manifest.text }
  for number = first_piece, manifest.last_piece do table.insert(lines, uploads[number]) end
  call_if_allowed('PUBLISH', channel, table.concat(lines, '\n') .. '\n')
end

-- Publishes the caller's entry, unless the copies that others have are still good enough.
-- `old_expiry` is nil if the caller had no entry.
local function publish_entry(old_expiry, expiry, entry_ttl, manifest)
  -- An entry has a margin that covers one routine renewal. A new entry always exceeds that.
  local is_much_later = expiry > (old_expiry or 0) + {{registration_margin}}
  -- The caller may now take longer leases, which would outlast the copied entry.
  local has_longer_ttl = entry_ttl > caller.entry.previous_ttl
  -- The caller has long leases, and asks that others get the pieces which list them at once.
  local has_new_pieces = caller.entry.publishes_pieces and next(own_uploads())

  if is_much_later or has_longer_ttl or has_new_pieces then
    publish_change(pick_channel(), 'entered', expiry, manifest)
  end
end

-- Publishes that the caller's entry was removed.
local function publish_removal(old_expiry, manifest)
  -- A process that deregisters can't correct an outdated copy later, so all must know.
  local channel_of_all = caller.entry.channel_prefix .. 0
  local channel = caller.entry.is_deregistering and channel_of_all or pick_channel()
  publish_change(channel, 'left', math.max(old_expiry, now_us), manifest)
end
