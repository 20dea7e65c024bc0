-- What the steps of a heartbeat share and change. `main.lua` has the steps.
--
-- Times are in µs. Rust fills in each `{{placeholder}}` (see `../mod.rs`). Names from other files:
--   arguments.lua  manifests_key

-- What `INFO` says about the server. `main.lua` sets the fields:
--
--   replication_info  the text of `INFO replication`, which the caller gets too
--   replicas          how many replicas are connected
--   may_be_successor  whether it may have replaced another primary, which could still be serving
local server = {}

-- The epoch's state, as strings in the format of `epoch_key`. `epoch.lua` sets both.
local epoch_start, closed_until

-- The value of `closed_until` in an open epoch.
local OPEN = '0'

local function is_open()
  return closed_until == OPEN
end

-- For the reply: pairs of an absent process and the manifest head that the caller should reclaim.
local to_reclaim = {}
-- For the reply: pairs of a process whose manifest lacks pieces, and its last stored piece.
local to_upload = {}
-- How many more bytes of manifests the reply may carry.
local bytes_left = {{MAX_REPLY_BYTES}}

-- The field of `manifests_key` in which `survey.lua` caches which processes are awaited.
local SURVEY_FIELD = 'extends'

-- Must be called when more processes may be awaited than the cached survey counts.
local function forget_survey()
  redis.call('HDEL', manifests_key, SURVEY_FIELD)
end
