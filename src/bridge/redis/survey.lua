-- Describes a stream and its consumer group. For the reader it also counts trimmed entries, and
-- claims the entries that other consumers have left.
--
-- Every entry that was ever added is settled, pending, unread or trimmed. The number of unread ones
-- is known if the group has read all that the stream has, or none of it.
--
-- KEYS: stream; numbers of settled entries, by stream.
-- ARGV: group; consumer; 1 for the reader; idle time in ms after which an entry counts as left.
-- Returns the fields of `Survey` in group.rs; -1 stands for unknown.
local stream, group, consumer, is_reader = KEYS[1], ARGV[1], ARGV[2], ARGV[3] == '1'

local function fields(list)
  local found = {}
  for at = 1, #list, 2 do
    found[list[at]] = list[at + 1]
  end
  return found
end

-- Ids of equal width compare as texts.
local function wide(id)
  local ms, n = id:match('(%d+)-(%d+)')
  return string.rep('0', 20 - #ms) .. ms .. string.rep('0', 20 - #n) .. n
end

local info, own = { ['last-generated-id'] = '0-0', ['entries-added'] = 0 }, nil
local answer = redis.pcall('XINFO', 'STREAM', stream)
if not answer.err then
  info = fields(answer)
  for _, listed in ipairs(redis.call('XINFO', 'GROUPS', stream)) do
    listed = fields(listed)
    own = listed.name == group and listed or own
  end
elseif not answer.err:find('no such key') then
  return answer
end
local last, added = info['last-generated-id'], info['entries-added'] or -1
if not own then
  redis.call('HDEL', KEYS[2], stream)
  return { last, added, false, false, -1, 0, 0 }
end

local pending, claimed = redis.call('XPENDING', stream, group), 0
for _, other in ipairs(is_reader and pending[4] or {}) do
  if other[1] ~= consumer then
    for _, entry in ipairs(redis.call('XPENDING', stream, group, '-', '+', 1000, other[1])) do
      claimed = claimed + #redis.call('XCLAIM', stream, group, consumer, ARGV[4], entry[1], 'JUSTID')
    end
    pending = redis.call('XPENDING', stream, group)
  end
end

local delivered, unread = own['last-delivered-id'], nil
if info.length == 0 or wide(info['last-entry'][1]) <= wide(delivered) then
  unread = 0
elseif wide(info['first-entry'][1]) > wide(delivered) then
  unread = info.length
end
local settled, trimmed = tonumber(redis.call('HGET', KEYS[2], stream)), 0
if is_reader and unread and added >= 0 then
  local gone = added - pending[1] - unread
  if gone ~= settled then
    trimmed = math.max(0, gone - (settled or gone))
    redis.call('HSET', KEYS[2], stream, string.format('%d', gone))
  end
end
unread = unread or (settled and added - settled - pending[1]) or own.lag
return { last, added, delivered, pending[2], unread and math.max(0, unread) + pending[1] or -1, trimmed, claimed }
