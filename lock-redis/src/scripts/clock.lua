-- Defines `now`: the server's time in µs, as a string of 16 digits. Stored times have the same
-- width, so they can be compared with it as strings. Tests replace this file to control the time.
local time = redis.call('TIME')

-- Concatenation is cheaper than formatting, and most times need no padding.
local now = #time[1] == 10 and #time[2] == 6 and time[1] .. time[2]
  or string.format('%010d%06d', time[1], time[2])
