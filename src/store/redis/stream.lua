-- All operations on one stream. era.lua and index.lua precede this file.
--
-- KEYS, from 3 on: head; list; pages of the index, or the head again; then idempotency keys.
-- ARGV, from 6 on: limits of count, age in s and bytes; the share of the app: 'free', 'used' or
-- 'exceeded'; 1 if a replacement may take more room; then the arguments of the operation.
--
-- The answer has the result of the operation, and the bytes by which the stream has grown.
--
-- Offsets stay in packed records and integer replies, because Lua prints only 14 digits.
local HEAD = '>dI4xxxxxxxxxc24' -- offset, tag, 9 unused bytes, era
local HEAD_BYTES = 45 -- the index follows
local HEADER = '>dI4I4ddI4' -- offset, tag, previous tag, time in ms, bytes before it, size
local KEY = '>dI4I4dc16' -- offset, tag, previous tag, time in ms, digest
local DAY_MS = 86400000

-- Memory of a key beside its name and value, and of a message beside its body. Both are estimates.
local KEY_BYTES, MESSAGE_BYTES = 100, 48
local SHARE = 'SHARE the app has used up its share'

local head_key, list_key = KEYS[3], KEYS[4]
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

local offset, tag, head_era = 0, 0, nil
local stored_head = call('GET', head_key)
if stored_head then
  offset, tag, head_era = struct.unpack(HEAD, stored_head)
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

if head_era ~= era or (last and last.offset > offset) then
  jump()
end

-- The extra day lets reads renew the head once a day only.
local head_life_ms = math.max(age_ms, 7 * DAY_MS)
local function write_head()
  local head = struct.pack(HEAD, offset, tag, era)
  call('SET', head_key, head .. index_bytes(keys), 'PX', integer(head_life_ms + DAY_MS))
  growth = growth + (stored_head and 0 or KEY_BYTES + #head_key + HEAD_BYTES)
end

local function keep_head()
  if has_jumped or call('PTTL', head_key) < head_life_ms then
    allow_writes_if_full(head_key)
    write_head()
  end
end

-- Link and digest of the first message with a key. That message may be trimmed or evicted by now,
-- and clients may have got it before.
local function remembered(key)
  local record = call('GET', key)
  if record then
    local own, own_tag, previous_tag, _, digest = struct.unpack(KEY, record)
    return { own, own_tag, previous_tag }, digest
  end
  local link, digest = look_up(keys, key)
  -- The message may be a repetition, which only a gap may precede.
  if not link and has_lost_pages(keys) then
    keys.needed_ms = 0
    jump()
  end
  return link, digest
end

-- Whether the messages of this call take the place of older ones.
local function is_replacement()
  local count, bytes = (#ARGV - 10) / 4, 0
  for at = 11, #ARGV, 4 do
    bytes = bytes + #ARGV[at]
  end
  local freed = size_before(oldest(count, bytes))
  return freed > 0 and (has_overdraft or (#KEYS == 5 and freed >= bytes + count * MESSAGE_BYTES))
end

local function push(body, new_tag)
  local at, before = math.max(now_ms, last and last.at or 0), last and last.before + last.size or 0
  local packed = struct.pack(HEADER, offset + 1, new_tag, tag, at, before, #body)
  local pushed = redis.pcall('RPUSH', list_key, packed, body)
  if type(pushed) == 'table' then
    if string.sub(pushed.err, 1, 4) == 'OOM ' and is_replacement() then
      -- This removes nothing, and is a first write.
      call('LTRIM', list_key, 0, -1)
    end
    call('RPUSH', list_key, packed, body)
  end
  growth = growth + #body + MESSAGE_BYTES
  local link = { offset + 1, new_tag, tag }
  offset, tag, length, last = offset + 1, new_tag, length + 1, { at = at, before = before, size = #body }
  return link
end

-- Arguments for each message: body; tag; digest, or nothing without a key; memory of the key in s.
-- Returns a link for each message, or an empty array if its key had another digest. Returns
-- nothing if the share refuses the messages.
local function append()
  local links, key_index, length_before = {}, 5, length
  for at = 11, #ARGV, 4 do
    local digest, key, link, first_digest = ARGV[at + 2], nil, nil, nil
    if digest ~= '' then
      key_index = key_index + 1
      key = KEYS[key_index]
      link, first_digest = remembered(key)
    end
    if not link then
      if length == length_before and share ~= 'free' and not is_replacement() then
        return nil
      end
      link = push(ARGV[at], tonumber(ARGV[at + 1]))
      if key then
        call('SET', key, struct.pack(KEY, offset, tag, link[3], last.at, digest), 'EX', ARGV[at + 3])
        add_entry(keys, key, link, digest, ARGV[at + 3], age_ms)
        growth = growth + KEY_BYTES + #key + 2 * ENTRY_BYTES
      end
    elseif first_digest ~= digest then
      link = {}
    end
    links[#links + 1] = link
  end
  if length == length_before then
    keep_head()
    return links
  end
  trim()
  call('PEXPIRE', list_key, integer(age_ms + 1))
  write_head()
  count_append(tag)
  return links
end

-- Headers and bodies from an index on. Sizes are checked first, so that no body is copied in vain.
local function page(from, count, bytes)
  local to = math.min(length, from + count)
  if from >= to then
    return {}
  end
  local start = header(from).before
  if last.before + last.size - start > bytes then
    to = math.min(to, (search(from + 1, function(message)
      return message.before + message.size - start > bytes
    end)))
  end
  return call('LRANGE', list_key, 2 * from, 2 * to - 1)
end

-- Arguments: 'after' or 'last'; offset or number; maximum count; maximum bytes.
-- Returns offset and tag of the oldest position and of the head, and the page.
local function read()
  if not stored_head and share == 'exceeded' then
    return nil
  end
  keep_head()
  local from, first = oldest()
  if not first then
    return { offset, tag, offset, tag, {} }
  end
  -- The rule may have got a higher age since the last append.
  local left_ms = last.at + age_ms - now_ms
  if call('PTTL', list_key) < left_ms - 1000 then
    call('PEXPIRE', list_key, integer(left_ms + 1))
  end
  local start, count = tonumber(ARGV[12]), tonumber(ARGV[13])
  if count == 0 or (ARGV[11] == 'after' and start >= last.offset) then
    from = length
  elseif ARGV[11] == 'last' then
    from = math.max(from, length - start)
  else
    -- Offsets grow by at least 1, so the wanted message is not before this index.
    from = search(math.max(from, length - (last.offset - start)), function(message)
      return message.offset > start
    end)
  end
  return { first.offset - 1, first.previous_tag, offset, tag, page(from, count, tonumber(ARGV[14])) }
end

-- Returns the number of messages that were within the limits.
local function delete()
  local count = length - oldest()
  growth = -size_before()
  call('UNLINK', list_key)
  length = 0
  if stored_head or share ~= 'exceeded' then
    write_head()
  end
  return count
end

local function shorten_life(key, life_ms)
  if call('PTTL', key) > life_ms + 1000 then
    call('PEXPIRE', key, integer(life_ms))
  end
end

-- Applies the limits, and is no access: it neither creates nor moves nor renews a head.
-- Arguments: the key that a walk has found, 'head' or 'list'; 1 if an idle stream has to go.
-- Returns messages, bytes, and 1 if the stream is idle; or nothing if its other key stands for it.
local function sweep()
  if ARGV[11] ~= (stored_head and 'head' or 'list') then
    return {}
  end
  trim()
  shorten_life(head_key, head_life_ms + DAY_MS)
  local bytes, pages = stored_head and KEY_BYTES + #head_key + #stored_head or 0, call('LLEN', KEYS[5])
  if length == 0 and pages == 0 and index_bytes(keys) == '' then
    if ARGV[12] == '1' then
      call('DEL', head_key)
    end
    return { 0, bytes, 1 }
  end
  if length > 0 then
    shorten_life(list_key, last.at + age_ms - now_ms + 1)
    bytes = bytes + KEY_BYTES + #list_key + size_before()
  end
  if pages > 0 then
    shorten_life(KEYS[5], math.max(keys.needed_ms - now_ms, 0) + age_ms + 1)
  end
  return { length, bytes + pages * PAGE_ENTRIES * ENTRY_BYTES, 0 }
end

local result = ({ append = append, read = read, delete = delete, sweep = sweep })[ARGV[1]]()
return result and answer({ result, growth }) or redis.error_reply(SHARE)
