-- Nil if the server may grant these keys; `EPOCH` if it is another one than the client thinks; else until when it grants
-- nothing, at the most. `trust` is empty where the server grants; else that time in µs, or `v` if the server must be looked at again.
local function distrust(rs, mark, trust)
  if mark == BLANK then return nil end
  local verify = {{stored_mark}} or trust == 'v'
  for _, r in ipairs(rs) do
    verify = verify or (r.mark ~= mark and r.mark ~= BLANK)
  end
  if verify and not server_is(mark) then return 'EPOCH' end
  local ends = tonumber(trust)
  return ends and math.max(ends, at + 1000)
end
