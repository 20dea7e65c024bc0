-- Gives a hash or a sorted set that holds leases or processes its time to live. Where the server evicts names that have one, it gets
-- none. It may still have one from before the server's policy changed: a user without `PERSIST` can only make that longer.
local function keep_in_use(key, ms)
  if not {{pinned}} then
    redis.call('PEXPIRE', key, ms)
  elseif select(2, pcall(redis.acl_check_cmd, 'PERSIST', key)) == false or type(redis.pcall('PERSIST', key)) == 'table' then
    redis.pcall('PEXPIRE', key, ms, 'GT')
  end
end

