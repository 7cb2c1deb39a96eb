-- Renews the lease of a bridge, and shares the sources among all bridges that read the same ones.
--
-- KEYS: all bridges with the ends of their leases; owners of the sources; bridges of these sources;
-- claims of all bridges, each "BRIDGE FINGERPRINT SOURCE", with their ends.
-- ARGV: id of the bridge; its lease in ms, 0 to leave; then each source, 1 if the bridge reads it,
-- and its fingerprint.
-- Returns the fair number of sources for one bridge, and the sources that this one owns.
-- A bridge that leaves gets the number of those that stay.
-- A bridge whose claim another one contradicts leaves, and gets the source in place of a number.
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local id, lease = ARGV[1], tonumber(ARGV[2])

-- As Fingerprint::contradicts in fingerprint.rs.
local function contradicts(one, other)
  local rules, destination = one:match('(.*)%.(.*)')
  local other_rules, other_destination = other:match('(.*)%.(.*)')
  local are_known = destination ~= '' and other_destination ~= ''
  return rules ~= other_rules or (are_known and destination ~= other_destination)
end

local fingerprints, contested = {}, nil
for at = 3, #ARGV, 3 do
  fingerprints[ARGV[at]] = ARGV[at + 2]
end
redis.call('ZREMRANGEBYSCORE', KEYS[4], '-inf', now)
for _, claim in ipairs(redis.call('ZRANGE', KEYS[4], 0, -1)) do
  local bridge, fingerprint, source = claim:match('^(%S+) (%S+) (.*)$')
  if bridge == id then
    redis.call('ZREM', KEYS[4], claim)
  elseif lease > 0 and fingerprints[source] and contradicts(fingerprints[source], fingerprint) then
    contested = source
  end
end
if contested then
  lease = 0
end
if lease > 0 then
  for source, fingerprint in pairs(fingerprints) do
    redis.call('ZADD', KEYS[4], now + lease, id .. ' ' .. fingerprint .. ' ' .. source)
  end
end

for _, bridges in ipairs({ KEYS[1], KEYS[3] }) do
  redis.call('ZREMRANGEBYSCORE', bridges, '-inf', now)
  if lease > 0 then
    redis.call('ZADD', bridges, now + lease, id)
  else
    redis.call('ZREM', bridges, id)
  end
end
local own, free = {}, {}
for at = 3, #ARGV, 3 do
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
  return { contested or redis.call('ZCARD', KEYS[3]) }
end
local share = math.ceil((#ARGV - 2) / 3 / redis.call('ZCARD', KEYS[3]))
while #own < share and #free > 0 do
  local source = table.remove(free, 1)
  redis.call('HSET', KEYS[2], source, id)
  own[#own + 1] = source
end
return { share, unpack(own) }
