-- KEYS: any number of lock keys. A pinned record whose leases ended without a release gets its time to live. Answers how many did.
local swept = 0
for i, key in ipairs(KEYS) do
  FLOOR = ARGV[#KEYS + i] or FLOOR
  -- A foreign value is left as it is.
  pcall(function()
    local r = load(key)
    expire(r)
    if r.dirty or (r.granted > 0 and not alone(r)) then
      save(r)
      swept = swept + 1
    end
  end)
end
return swept
