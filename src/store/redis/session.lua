-- Operations of a connection to a server outside a Cluster. era.lua precedes this file.
--
-- join:  first call. ARGV[5] is the time in µs since the caller left the server of its sighting,
--        and ARGV[6] is 1 if that server was deposed by then.
-- check: exchanges sightings, and nothing else.
-- leave: fences the server, unless ARGV[5], the run id of its successor, is its own.
local operation = ARGV[1]

settle_era(operation == 'join' and now_us - ARGV[5] or now_us)
if operation == 'join' and ARGV[6] == '1' and state.deposed ~= seen.era then
  -- The current era covers all that the deposed server took, whoever reports it later.
  state.deposed = seen.era
  write_state_even_if_full()
elseif operation == 'leave' and ARGV[5] ~= run_id then
  state.fenced = 1
  write_state_even_if_full()
  return refusal('another server has replaced this one')
end
return answer(0)
