-- Publishes changes of the caller's registry entry. The other processes copy the registry only once
-- per heartbeat, which is too late if the server loses its data before then.
--
-- Telling all processes would make the traffic quadratic. So there are several channels: every
-- process subscribes to channel 0, and each further one has about half as many subscribers as the
-- one before. `recovery/manifest/entry_change.rs` has the format of a message.

-- A denied call would add an entry to the server's ACL log. Some servers lack `acl_check_cmd`.
local function call_if_allowed(...)
  return select(2, pcall(redis.acl_check_cmd, ...)) == false and {} or redis.pcall(...)
end

-- The last channel that has enough subscribers, or the first one if they can't be counted.
local function pick_channel()
  local channels = {}
  for number = 0, {{LAST_ENTRY_CHANNEL}} do channels[number + 1] = caller.channel_prefix .. number end

  local counts = call_if_allowed('PUBSUB', 'NUMSUB', unpack(channels))
  for i = #channels, 2, -1 do
    if (counts[2 * i] or 0) >= {{MIN_LISTENERS}} then return channels[i] end
  end
  return channels[1]
end

local function publish_change(channel, kind, expiry, manifest, uploads)
  local first = manifest.last_piece + 1
  while uploads[first - 1] do first = first - 1 end

  local parts = { string.format('%s %s %d %d\n%s\n%s',
    kind, epoch_start, expiry - now_us, first, caller.name, manifest.text) }
  for number = first, manifest.last_piece do parts[#parts + 1] = uploads[number] end
  call_if_allowed('PUBLISH', channel, table.concat(parts, '\n') .. '\n')
end

-- Publishes the caller's entry if a copy of the previous one may be too short for its next leases,
-- or that it was removed. An expiry of 0 means no entry.
local function publish_entry(old_expiry, expiry, entry_ttl, manifest)
  local uploads = caller.pieces[caller.name] or {}
  if expiry > 0 then
    if expiry > old_expiry + {{registration_margin}} or entry_ttl > caller.previous_ttl
      or caller.publishes_pieces and next(uploads)
    then
      publish_change(pick_channel(), 'entered', expiry, manifest, uploads)
    end
  elseif old_expiry > 0 then
    -- A process that signs off does not return to correct an outdated copy, so all must know.
    local has_signed_off = caller.full_entry_ttl == '0'
    publish_change(has_signed_off and caller.channel_prefix .. 0 or pick_channel(),
      'left', math.max(old_expiry, now_us), manifest, uploads)
  end
end
