-- The fast path of `summary.lua`, which reports for each record in `KEYS` whether its lock is held.
-- If any record is not simple enough, this returns nothing, and `summary.lua` runs next.
--
-- It slices the fixed columns of a record (see `record.lua`) instead of parsing it: `{{expiry}}`
-- expands to the first and last index of that column, and `{{first hold}}` to one index.
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `mod.rs`). Names from other files:
--   clock.lua  now

local try_call, sub = redis.pcall, string.sub

-- Returns nil if the record has to be parsed.
local function summarize_simple(key)
  local stored = try_call('GET', key)
  if not stored then return {{SUMMARY_NONE}} end

  -- Extras are waiters, shared leases and tombstones.
  local has_no_extras =
    type(stored) == 'string' and sub(stored, 1, {{first epoch - 1}}) == '{{MAGIC}} {{NO_EXTRAS}} '
  if not has_no_extras then return nil end

  -- A leading zero marks a minimum hold that outlasts its lease (see `hold.lua`).
  if string.find(stored, '^0%d', {{first hold}}) then return nil end

  -- Times have a fixed width, so they compare as strings.
  local expiry = sub(stored, {{expiry}})
  if expiry <= now then return {{SUMMARY_NONE}} end

  local hold, holder = string.match(stored, '^(%w+) %- (.*)$', {{first hold}})
  local token, granted = sub(stored, {{token}}), sub(stored, {{granted}})
  -- The lease is exclusive, and nobody waits.
  local permits, limit, waiter_count = 0, 0, 0
  local lease = { permits, limit, token, expiry, granted, hold, holder }
  return { lease, permits, limit, waiter_count }
end

local fast_reply = { now }
for i, key in ipairs(KEYS) do
  local summary = summarize_simple(key)
  if not summary then break end
  fast_reply[i + 1] = summary
end

if #fast_reply == #KEYS + 1 then return fast_reply end
