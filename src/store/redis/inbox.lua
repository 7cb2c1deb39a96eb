-- Confirmed position of an inbox, and the timer of its unconfirmed messages. list.lua precedes this
-- file, and stream.lua follows.
--
-- An inbox has at most one timer, for its oldest message that is neither confirmed nor reported. The
-- timer is a member of a sorted set: the key of the head, with the end of the timer as its score.
local INBOX = '>dI4ddI4' -- confirmed offset and tag, reported offset, end of the timer or 0, delay in s
local INBOX_BYTES = 32 -- the offsets of deleted messages that are not confirmed follow

local timers_key = KEYS[7] ~= head_key and KEYS[7]

-- Without a record, an inbox is confirmed up to its end.
local inbox = { offset = offset, tag = tag, reported = 0, due_ms = 0, delay_s = 0, deleted = {} }
local stored_inbox = inbox_key and call('GET', inbox_key)
if stored_inbox then
  inbox.offset, inbox.tag, inbox.reported, inbox.due_ms, inbox.delay_s = struct.unpack(INBOX, stored_inbox)
  for at = INBOX_BYTES + 1, #stored_inbox, 8 do
    inbox.deleted[struct.unpack('>d', stored_inbox, at)] = true
  end
end

-- Position before the message with this header, or without one the head.
local function position_before(message)
  if message then
    return message.offset - 1, message.previous_tag
  end
  return offset, tag
end

local function write_inbox()
  local parts = { struct.pack(INBOX, inbox.offset, inbox.tag, inbox.reported, inbox.due_ms, inbox.delay_s) }
  for deleted in pairs(inbox.deleted) do
    if deleted > inbox.offset and deleted > position_before(length > 0 and header(0)) then
      parts[#parts + 1] = struct.pack('>d', deleted)
    end
  end

  local record = table.concat(parts)
  if record ~= stored_inbox then
    call('SET', inbox_key, record, 'PX', integer(math.max(call('PTTL', head_key), 0) + DAY_MS))
    growth = growth + (stored_inbox and 0 or KEY_BYTES + #inbox_key + INBOX_BYTES)
  end
end

-- Number of unconfirmed messages within the limits, up to an offset.
local function count_unconfirmed(up_to)
  if up_to <= inbox.offset then
    return 0
  end

  local from, first = oldest()
  local count = math.max(0, index_after(up_to, from) - index_after(inbox.offset, from))
  for deleted in pairs(inbox.deleted) do
    if first and deleted >= first.offset and deleted > inbox.offset and deleted <= up_to then
      count = count - 1
    end
  end
  return count
end

local function confirmed()
  return { inbox.offset, inbox.tag, count_unconfirmed(offset) }
end

-- Starts the timer, or with 0 stops it. The set outlives its last timer by a week.
local function set_timer(due_ms)
  if due_ms == 0 then
    call('ZREM', timers_key, head_key)
  elseif call('ZADD', timers_key, integer(due_ms), head_key) == 1 or due_ms ~= inbox.due_ms then
    local life_ms = math.max(due_ms - now_ms, 0) + 7 * DAY_MS
    if call('PTTL', timers_key) < life_ms then
      call('PEXPIRE', timers_key, integer(life_ms + DAY_MS))
    end
  end
  inbox.due_ms = due_ms
end

-- Has the newest message reported after a delay, unless an earlier timer runs.
local function await_confirmation(delay_s)
  local due_ms = last.at + delay_s * 1000
  set_timer(inbox.due_ms > 0 and math.min(inbox.due_ms, due_ms) or due_ms)
  inbox.delay_s = delay_s
end

-- Offset up to which no message needs a report.
local function settled()
  return math.max(inbox.offset, inbox.reported)
end

-- Position before the retained messages, if one of those before it may need a report.
local function dropped()
  local start, start_tag = position_before(length > 0 and header(0))
  if start > settled() then
    return start, start_tag
  end
end

-- End of the timer for the next message that needs one.
local function next_due_ms()
  if inbox.due_ms == 0 or dropped() then
    return inbox.due_ms
  end
  for index = index_after(settled(), 0), length - 1 do
    local message = header(index)
    if not inbox.deleted[message.offset] then
      return message.at + inbox.delay_s * 1000
    end
  end
  return 0
end

local function confirm_up_to(new_offset, new_tag)
  inbox.offset, inbox.tag = new_offset, new_tag
  if inbox.due_ms > 0 then
    set_timer(next_due_ms())
  end
  write_inbox()
end

-- Whether a position is of this stream, as far as the retained messages tell.
local function has_position(wanted, wanted_tag)
  if (wanted == offset and wanted_tag == tag) or wanted < position_before(length > 0 and header(0)) then
    return true
  end

  local from = index_after(wanted - 1, 0)
  for index = from, math.min(from + 1, length - 1) do
    local message = header(index)
    if (message.offset == wanted and message.tag == wanted_tag)
      or (message.offset == wanted + 1 and message.previous_tag == wanted_tag) then
      return true
    end
  end
  return false
end

-- Arguments: offset and tag. Returns the confirmed position and the number of messages after it, or
-- nothing if the inbox has no such position.
local function confirm()
  local wanted, wanted_tag = tonumber(ARGV[OWN]), tonumber(ARGV[OWN + 1])
  if wanted > inbox.offset then
    if not has_position(wanted, wanted_tag) then
      return {}
    end
    allow_writes()
    confirm_up_to(wanted, wanted_tag)
  end
  return stored_head and confirmed() or {}
end

-- Returns offset and tag of the newest overdue message, and the number of unconfirmed messages up to
-- it. Returns nothing if no message is overdue.
local function overdue()
  -- The timer has outlived its inbox.
  if not stored_inbox then
    return { offset, tag, length }
  end
  if inbox.due_ms == 0 or inbox.due_ms > now_ms then
    return {}
  end

  local low = index_after(settled(), 0)
  local young = search(low, function(message)
    return message.at + inbox.delay_s * 1000 > now_ms
  end)
  for index = young - 1, low, -1 do
    local message = header(index)
    if not inbox.deleted[message.offset] then
      return { message.offset, message.tag, count_unconfirmed(message.offset) }
    end
  end

  local start, start_tag = dropped()
  return start and { start, start_tag, 0 } or {}
end

-- Argument: the offset up to which messages have been reported.
local function mark_reported()
  allow_writes()
  inbox.reported = math.max(inbox.reported, tonumber(ARGV[OWN]))
  set_timer(next_due_ms())
  if stored_inbox then
    write_inbox()
  end
  return 1
end
