-- Runs a script whose reply may say that a key is free, and adds the epoch's state to that reply.
-- Only the state shows whether the server may lack leases: a flush closes no connection.
--
-- Reply: an error of that script, or {its reply, now, state}, where the state is
--   the value of `LIFE`, or empty if there is none
--   missing if that is unreadable, as during a slot migration, or if there is no quarantine

local function query()
{{query}}
end

local reply = query()
if reply.err then return reply end

local epoch_state = {{has_quarantine}} and (redis.pcall('GET', LIFE) or '')
return { reply, now, type(epoch_state) == 'string' and epoch_state or nil }
