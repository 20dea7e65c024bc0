-- The fast path of `summary.lua`, with the same keys and reply. A record without extras needs no
-- parsing, unless its minimum hold outlasts its lease. If any key has another value, the whole call
-- falls through.

local fast_reply = { now }
local try_call, sub = redis.pcall, string.sub

for i, key in ipairs(KEYS) do
  local stored = try_call('GET', key)
  if not stored then
    fast_reply[i + 1] = {{SUMMARY_NONE}}
  elseif type(stored) == 'string'
    and sub(stored, 1, {{first epoch - 1}}) == '{{MAGIC}} {{NO_EXTRAS}} '
    and not string.find(stored, '^0%d', {{first hold}})
  then
    fast_reply[i + 1] = {{SUMMARY_NONE}}
    if sub(stored, {{expiry}}) > now then
      local hold, holder = string.match(stored, '^(%w+) %- (.*)$', {{first hold}})
      fast_reply[i + 1] = {
        {
          0, 0,
          sub(stored, {{token}}), sub(stored, {{expiry}}), sub(stored, {{granted}}),
          hold, holder,
        },
        0, 0, 0,
      }
    end
  else
    fast_reply = nil
    break
  end
end

if fast_reply then return fast_reply end
