-- Operations on one stream, and the choice among them. inbox.lua precedes this file.

-- Link and digest of the first message with a key. That message may be trimmed or evicted by now,
-- and clients may have got it before.
local function remembered(key)
  local record = call('GET', key)
  if record then
    local own, own_tag, previous_tag, at, digest = struct.unpack(KEY, record)
    return { own, own_tag, previous_tag, at }, digest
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
  local count, bytes = (#ARGV - OWN) / 4, 0
  for at = OWN + 1, #ARGV, 4 do
    bytes = bytes + #ARGV[at]
  end
  local freed = size_before(oldest(count, bytes))
  return freed > 0 and (has_overdraft or (#KEYS == STREAM_KEYS and freed >= bytes + count * MESSAGE_BYTES))
end

local function push(body, new_tag)
  local at, before = math.max(now_ms, last and last.at or 0), last and last.before + last.size or 0
  local packed = struct.pack(HEADER, offset + 1, new_tag, tag, at, before, #body)
  local pushed = redis.pcall('RPUSH', list_key, packed, body)
  if type(pushed) == 'table' then
    if string.sub(pushed.err, 1, 4) == 'OOM ' and is_replacement() then
      allow_writes()
    end
    call('RPUSH', list_key, packed, body)
  end
  growth = growth + #body + MESSAGE_BYTES
  local link = { offset + 1, new_tag, tag, at }
  offset, tag, length = offset + 1, new_tag, length + 1
  last = { offset = offset, at = at, before = before, size = #body }
  return link
end

-- Starts the timer for the first message of a call. No message stays without its timer, as it would
-- if the user lacked the right to sorted sets.
local function await_or_undo(delay_s)
  local has_timer, failure = pcall(await_confirmation, delay_s)
  if not has_timer then
    call('LTRIM', list_key, 0, -3)
    error(failure, 0)
  end
end

-- Arguments: time in s after which the messages are overdue, or 0. Then for each message: body; tag;
-- digest, or nothing without a key; memory of the key in s.
-- Returns a link for each message, with its time if that is known, or an empty array if its key had
-- another digest. Returns nothing if the share refuses the messages.
local function append()
  local links, key_index, length_before, delay_s = {}, STREAM_KEYS, length, tonumber(ARGV[OWN])
  for at = OWN + 1, #ARGV, 4 do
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
      if delay_s > 0 and length == length_before + 1 then
        await_or_undo(delay_s)
      end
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
  if inbox_key then
    write_inbox()
  end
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

-- The same for the newest messages from index `from` up to before index `to`.
local function page_before(from, to, count, bytes)
  if from >= to or count == 0 then
    return {}
  end
  local newest = header(to - 1)
  from = search(math.max(from, to - count), function(message)
    return newest.before + newest.size - message.before <= bytes
  end)
  return call('LRANGE', list_key, 2 * math.min(from, to - 1), 2 * to - 1)
end

-- Arguments: 'after', 'before', 'last' or 'confirmed'; offset or number; maximum count; maximum
-- bytes. Returns offset and tag of the oldest position and of the head, the page, the number of
-- deleted messages, and the confirmations of an inbox.
local function read()
  if not stored_head and share == 'exceeded' then
    return nil
  end
  keep_head()
  local from, first = oldest()
  -- The rule may have got a higher age since the last append.
  local left_ms = first and last.at + age_ms - now_ms
  if first and call('PTTL', list_key) < left_ms - 1000 then
    call('PEXPIRE', list_key, integer(left_ms + 1))
  end

  local kind, start = ARGV[OWN], tonumber(ARGV[OWN + 1])
  local count, bytes = tonumber(ARGV[OWN + 2]), tonumber(ARGV[OWN + 3])
  local entries
  if count == 0 or not first then
    entries = {}
  elseif kind == 'last' then
    entries = page(math.max(from, length - start), count, bytes)
  elseif kind == 'before' then
    entries = page_before(from, index_after(start - 1, from), count, bytes)
  else
    entries = page(index_after(kind == 'confirmed' and inbox.offset or start, from), count, bytes)
  end

  local oldest_offset, oldest_tag = position_before(first)
  return { oldest_offset, oldest_tag, offset, tag, entries, deletions, inbox_key and confirmed() or {} }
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
  if stored_inbox then
    confirm_up_to(offset, tag)
  end
  return count
end

-- Arguments: offset and tag. The header stays, with the former size. Returns 1 if there was a message.
local function delete_message()
  local wanted = tonumber(ARGV[OWN])
  local index = index_after(wanted - 1, (oldest()))
  local message = index < length and header(index)
  if not message or message.offset ~= wanted or message.tag ~= tonumber(ARGV[OWN + 1])
    or call('LINDEX', list_key, 2 * index + 1) == '' then
    return 0
  end

  allow_writes()
  call('LSET', list_key, 2 * index + 1, '')
  deletions = (deletions + 1) % 2 ^ 32
  write_head()
  if stored_inbox then
    inbox.deleted[wanted] = true
    write_inbox()
  end
  return 1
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
  if ARGV[OWN] ~= (stored_head and 'head' or 'list') then
    return {}
  end
  trim()
  shorten_life(head_key, head_life_ms + DAY_MS)
  local bytes, pages = stored_head and KEY_BYTES + #head_key + #stored_head or 0, call('LLEN', KEYS[5])
  if stored_inbox then
    shorten_life(inbox_key, head_life_ms + 2 * DAY_MS)
    bytes = bytes + KEY_BYTES + #inbox_key + #stored_inbox
  end
  -- A restored cluster has another set of timers than the one that started this timer.
  if timers_key and inbox.due_ms > 0 then
    allow_writes()
    set_timer(inbox.due_ms)
  end
  if length == 0 and pages == 0 and index_bytes(keys) == '' then
    if ARGV[OWN + 1] == '1' then
      call('DEL', head_key, KEYS[6])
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

local operations = {
  append = append, read = read, delete = delete, delete_message = delete_message, sweep = sweep,
  confirm = confirm, overdue = overdue, mark_reported = mark_reported,
}
local result = operations[ARGV[1]]()
return result and answer({ result, growth }) or redis.error_reply(SHARE)
