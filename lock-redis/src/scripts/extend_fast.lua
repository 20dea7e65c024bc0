-- The fast path of `extend.lua`: a live exclusive lease without a minimum hold, and nothing beside it. What is done leaves `KEYS`.
do
  local call, sub, answers, left, ttl, ends = redis.pcall, string.sub, {now}, #KEYS
  for i = 1, #KEYS do
    local key = KEYS[i]
    local v = call('GET', key)
    if ARGV[2 * i] ~= ttl then
      ttl = ARGV[2 * i]
      ends = tonumber(ttl) <= {{ordinary}} and string.format('%016d', now + ttl)
    end
    if ends and v and not v.err and sub(v, {{first id}}, {{first hold + 3}}) == ARGV[2 * i - 1] .. ' 0 - ' then
      local was = sub(v, {{expiry}})
      if was > now and was <= ends and ({{pinned}} and call('SET', key, sub(v, 1, {{first expiry - 1}}) .. ends .. sub(v, {{last expiry + 1}})).ok
        or call('SETRANGE', key, '{{first expiry - 1}}', ends) == #v and call('PEXPIRE', key, '{{keep}}') == 1) then
        KEYS[i], answers[i + 1], left = false, 1, left - 1
      end
    end
  end
  if left == 0 then return answers end
end
