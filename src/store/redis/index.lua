-- Index of the idempotency keys of a stream. era.lua precedes this file, and list.lua follows.
--
-- Redis evicts each key by itself, and the record of an idempotency key first. So the head repeats
-- the latest records, and a list of pages the earlier ones. Redis can't evict the head in silence,
-- and the head knows whether pages should exist.
local INDEX = '>Bd' -- form, time in ms until which pages are needed; then entries
local INDEX_FORM, INDEX_BYTES = 2, 9
local ENTRY = '>c8ddI4I4c16' -- hash of the key, expiry in ms, offset, tag, previous tag, digest
local ENTRY_BYTES = 48
local PAGE = '>d' -- latest expiry in ms; then entries
local PAGE_ENTRIES, PAGES_MAX = 32, 256

-- Pages that are searched also at a server without eviction. The caller's word on that may be old.
local PAGES_FEW = 8

local now_ms = math.floor(now_us / 1000)

local function integer(number)
  return string.format('%d', number)
end

local function hash_of(key)
  local hex = redis.sha1hex(key)
  return struct.pack('>I4I4', tonumber(string.sub(hex, 1, 8), 16), tonumber(string.sub(hex, 9, 16), 16))
end

local function expiry_at(entries, at)
  return (struct.unpack('>d', entries, at + 8))
end

-- Link and digest in the entry with this hash, unless it has expired.
local function find_entry(entries, hash)
  local at = string.find(entries, hash, 1, true)
  while at do
    local _, expiry_ms, offset, tag, previous_tag, digest = struct.unpack(ENTRY, entries, at)
    if expiry_ms > now_ms then
      return { offset, tag, previous_tag }, digest
    end
    at = string.find(entries, hash, at + ENTRY_BYTES, true)
  end
end

-- Index in the end of a head. `pages_key` is nil if the call has no access to the pages.
local function open_index(bytes, pages_key)
  local index = { entries = '', needed_ms = 0, pages_key = pages_key, page_count = 0 }
  if string.byte(bytes) == INDEX_FORM then
    index.needed_ms, index.entries = select(2, struct.unpack(INDEX, bytes)), string.sub(bytes, INDEX_BYTES + 1)
  end
  -- Each access keeps the pages as recently used as the head.
  if pages_key and (index.needed_ms > now_ms or ARGV[1] == 'append') then
    index.page_count = call('LLEN', pages_key)
  end
  return index
end

local function index_bytes(index)
  local at = 1
  while at < #index.entries and expiry_at(index.entries, at) <= now_ms do
    at = at + ENTRY_BYTES
  end
  if at > #index.entries and index.needed_ms <= now_ms then
    return ''
  end
  return struct.pack(INDEX, INDEX_FORM, index.needed_ms) .. string.sub(index.entries, at)
end

local function has_lost_pages(index)
  return index.needed_ms > now_ms and index.page_count == 0
end

-- Link and digest of a key whose own record is missing.
local function look_up(index, key)
  local hash = hash_of(key)
  local link, digest = find_entry(index.entries, hash)
  if link or index.page_count == 0 then
    return link, digest
  end
  index.pages = index.pages
    or (index.page_count <= PAGES_FEW or eviction ~= 'never') and call('LRANGE', index.pages_key, 0, -1)
    or {}
  for _, page in ipairs(index.pages) do
    link, digest = find_entry(page, hash)
    if link then
      return link, digest
    end
  end
end

-- Moves the entries of the head into a page. The pages outlive the messages by the memory of a key.
local function turn_page(index, age_ms)
  local expiry_ms, key = 0, index.pages_key
  for at = 1, #index.entries, ENTRY_BYTES do
    expiry_ms = math.max(expiry_ms, expiry_at(index.entries, at))
  end
  local count, stale = call('RPUSH', key, struct.pack(PAGE, expiry_ms) .. index.entries), 0
  while stale < count - 1
    and (count - stale > PAGES_MAX or struct.unpack(PAGE, call('LINDEX', key, stale)) <= now_ms) do
    stale = stale + 1
  end
  call('LTRIM', key, stale, -1)
  index.entries, index.page_count, index.needed_ms = '', count - stale, math.max(index.needed_ms, expiry_ms)
  call('PEXPIRE', key, integer(math.max(index.needed_ms - now_ms, 0) + age_ms + 1))
end

local function add_entry(index, key, link, digest, memory_s, age_ms)
  local expiry_ms = now_ms + memory_s * 1000
  index.entries = index.entries .. struct.pack(ENTRY, hash_of(key), expiry_ms, link[1], link[2], link[3], digest)
  if #index.entries >= PAGE_ENTRIES * ENTRY_BYTES then
    turn_page(index, age_ms)
  end
end
