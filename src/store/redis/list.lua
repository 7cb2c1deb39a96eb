-- Head and messages of one stream. era.lua and index.lua precede this file; inbox.lua and stream.lua
-- follow.
--
-- KEYS, from 3 on: head; list; pages of the index; record of an inbox; set of timers; then
-- idempotency keys. The head stands in for each of the three that a call does not need.
-- ARGV, from 6 on: limits of count, age in s and bytes; the share of the app: 'free', 'used' or
-- 'exceeded'; 1 if a replacement may take more room; then the own arguments of the operation.
--
-- The answer has the result of the operation, and the bytes by which the stream has grown.
--
-- Offsets stay in packed records and integer replies, because Lua prints only 14 digits.
local HEAD = '>dI4I4xxxxxc24' -- offset, tag, number of deleted messages, 5 unused bytes, era
local HEAD_BYTES = 45 -- the index follows
local HEADER = '>dI4I4ddI4' -- offset, tag, previous tag, time in ms, bytes before it, size
local KEY = '>dI4I4dc16' -- offset, tag, previous tag, time in ms, digest
local DAY_MS = 86400000
local OWN, STREAM_KEYS = 11, 7 -- first own argument; keys before the idempotency keys

-- Memory of a key beside its name and value, and of a message beside its body. Both are estimates.
local KEY_BYTES, MESSAGE_BYTES = 100, 48
local SHARE = 'SHARE the app has used up its share'

local head_key, list_key = KEYS[3], KEYS[4]
local inbox_key = KEYS[6] ~= head_key and KEYS[6]
local count_max, age_ms, bytes_max = tonumber(ARGV[6]), ARGV[7] * 1000, tonumber(ARGV[8])
local share, has_overdraft, growth = ARGV[9], ARGV[10] == '1', 0

settle_era(now_us)

-- A message is two elements of the list, so that a search copies no bodies.
local function header(index)
  local offset, tag, previous_tag, at, before, size = struct.unpack(HEADER, call('LINDEX', list_key, 2 * index))
  return { offset = offset, tag = tag, previous_tag = previous_tag, at = at, before = before, size = size }
end

local length = call('LLEN', list_key) / 2
local last = length > 0 and header(-1)

-- First index from `low` on whose header passes a test that all later ones pass too, and that
-- header. The steps double, because the result is mostly near `low`.
local function search(low, passes)
  local high, step, found = length, 1, nil
  while low < high do
    local index = math.min(low + step - 1, math.floor((low + high) / 2))
    local candidate = header(index)
    if passes(candidate) then
      high, found = index, candidate
    else
      low, step = index + 1, step * 2
    end
  end
  return low, found
end

-- Index of the first message from `low` on with a larger offset.
local function index_after(after, low)
  if length == 0 or after >= last.offset then
    return length
  end
  -- Offsets grow by at least 1, so the wanted message is not before this index.
  return (search(math.max(low, length - (last.offset - after)), function(message)
    return message.offset > after
  end))
end

-- A full server refuses only the first write of a script. This one removes nothing.
local function allow_writes()
  call('LTRIM', list_key, 0, -1)
end

-- Index and header of the oldest message within the limits, also after some more have come.
local function oldest(more_count, more_bytes)
  return search(math.max(0, length + (more_count or 0) - count_max), function(message)
    return now_ms - message.at <= age_ms and last.before + last.size + (more_bytes or 0) - message.before <= bytes_max
  end)
end

-- Memory of the messages before one with this index and header, or without them of all.
local function size_before(index, message)
  if index == 0 or length == 0 then
    return 0
  end
  local before = message and message.before or last.before + last.size
  return before - header(0).before + (message and index or length) * MESSAGE_BYTES
end

local function trim()
  local excess, first = oldest()
  if excess > 0 then
    growth = growth - size_before(excess, first)
    call('LTRIM', list_key, 2 * excess, -1)
    length = length - excess
  end
end

local offset, tag, deletions, head_era = 0, 0, 0, nil
local stored_head = call('GET', head_key)
if stored_head then
  offset, tag, deletions, head_era = struct.unpack(HEAD, stored_head)
end
local keys = open_index(string.sub(stored_head or '', HEAD_BYTES + 1), KEYS[5] ~= head_key and KEYS[5] or nil)
-- Another caller may know a later epoch.
if is_cluster and head_era and head_era ~= era and is_of_this_server(head_era)
  and tonumber(string.sub(head_era, 17), 16) > tonumber(string.sub(era, 17), 16) then
  era = head_era
end

-- Makes every reader see a gap here.
local has_jumped = false
local function jump()
  offset, tag, has_jumped = math.max(offset + 1, now_us, last and last.offset + 1 or 0), spare_tag, true
end

-- The other operations write no head, and so see it as it is.
local is_access = ({ append = true, read = true, delete = true, delete_message = true })[ARGV[1]]
if is_access and (head_era ~= era or (last and last.offset > offset)) then
  jump()
end

-- The extra day lets reads renew the head once a day only.
local head_life_ms = math.max(age_ms, 7 * DAY_MS)
local function write_head()
  local head = struct.pack(HEAD, offset, tag, deletions, era)
  call('SET', head_key, head .. index_bytes(keys), 'PX', integer(head_life_ms + DAY_MS))
  if inbox_key then
    call('PEXPIRE', inbox_key, integer(head_life_ms + 2 * DAY_MS))
  end
  growth = growth + (stored_head and 0 or KEY_BYTES + #head_key + HEAD_BYTES)
end

local function keep_head()
  if has_jumped or call('PTTL', head_key) < head_life_ms then
    allow_writes_if_full(head_key)
    write_head()
  end
end
