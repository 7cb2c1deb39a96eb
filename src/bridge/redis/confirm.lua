-- Confirms entries of a stream, and counts them for survey.lua.
--
-- KEYS: stream; numbers of settled entries, by stream.
-- ARGV: group; then the ids.
local confirmed = redis.call('XACK', KEYS[1], unpack(ARGV))
local settled = redis.call('HGET', KEYS[2], KEYS[1])
if settled then
  -- A server that is out of memory refuses this, and the entries are confirmed all the same.
  redis.pcall('HSET', KEYS[2], KEYS[1], string.format('%d', settled + confirmed))
end
return confirmed
