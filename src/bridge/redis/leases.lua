-- Renews the lease of a bridge, and shares the sources among all bridges that read the same ones.
--
-- KEYS: all bridges with the ends of their leases; owners of the sources; bridges of these sources.
-- ARGV: id of the bridge; its lease in ms, 0 to leave; then each source, and 1 if the bridge reads it.
-- Returns the fair number of sources for one bridge, and the sources that this one owns.
-- A bridge that leaves gets the number of those that stay.
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local id, lease = ARGV[1], tonumber(ARGV[2])
for _, bridges in ipairs({ KEYS[1], KEYS[3] }) do
  redis.call('ZREMRANGEBYSCORE', bridges, '-inf', now)
  if lease > 0 then
    redis.call('ZADD', bridges, now + lease, id)
  else
    redis.call('ZREM', bridges, id)
  end
end
local own, free = {}, {}
for at = 3, #ARGV, 2 do
  local source = ARGV[at]
  local owner = redis.call('HGET', KEYS[2], source)
  if owner == id and ARGV[at + 1] == '1' and lease > 0 then
    own[#own + 1] = source
  elseif owner == id then
    redis.call('HDEL', KEYS[2], source)
    free[#free + 1] = source
  elseif not owner or not redis.call('ZSCORE', KEYS[1], owner) then
    free[#free + 1] = source
  end
end
if lease == 0 then
  return { redis.call('ZCARD', KEYS[3]) }
end
local share = math.ceil((#ARGV - 2) / 2 / redis.call('ZCARD', KEYS[3]))
while #own < share and #free > 0 do
  local source = table.remove(free, 1)
  redis.call('HSET', KEYS[2], source, id)
  own[#own + 1] = source
end
return { share, unpack(own) }
