-- KEYS: one record per lease. ARGV, three for each: its claim as in `acquire.lua`; `<token> <left> <age>`, in µs, and `r` if it
-- was released under its minimum hold, else `-`; its mode. Answers {now, …} with 1 it stands, 0 it is over, or the text of what failed.
-- A lease that the server knows gets the later of both ends. One that it has forgotten comes back, unless a newer one was granted since.
local reply = {now}
for i, key in ipairs(KEYS) do
  local ok, answer = pcall(function()
    local want = { mark = BLANK }
    want.id, want.hold, want.holder = string.match(ARGV[3 * i - 2], '^(%x+) (%d+) %- (.*)$')
    local token, left, age, released = string.match(ARGV[3 * i - 1], '^(%d+) (%d+) (%d+) ([r-])$')
    local permits, limit = string.match(ARGV[3 * i], '^s(%d+)%.(%d+)$')
    want.permits, want.limit = tonumber(permits), tonumber(limit)
    want.ttl, want.granted, token = tonumber(left), at - age, tonumber(token)
    if released == 'r' then want.hold = 'r' end

    local r = load(key)
    expire(r)
    local function answered(what)
      if r.dirty then save(r) end
      return what
    end
    local known = find(r, want.id)
    if known then
      if known.hold == 'r' and released ~= 'r' then return answered(0) end
      local ends = released == 'r' and at + left or math.max(known.expiry, at + left)
      move_end(r, want.id, known, ends, released == 'r' and 'r' or known.hold)
      -- Another server of a quorum may have granted the greater one.
      if not known.permits then r.last = math.max(r.last, token) end
      r.dirty = true
      return answered(1)
    end
    local beside = want.permits and not alone(r) and fits(r, want)
    local over = is_gone(r, want.id) or is_buried(r, 'revoked ' .. want.id)
    if over or (r.last > token and not beside) then return answered(0) end
    if not beside and r.used > 0 then
      -- They were over before this one was granted.
      redis.call('DEL', r.key .. ':s', r.key .. ':x')
      r.used, r.limit, r.finite, r.latest = 0, 0, 0, 0
    end
    local last = math.max(r.last, token)
    grant(r, want, token)
    r.last = last
    return answered(1)
  end)
  if not ok and type(answer) == 'table' then answer = answer.err end
  reply[#reply + 1] = answer
end
return reply
