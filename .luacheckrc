-- Settings of luacheck for the scripts that run in Redis. `.ci/lint lua` runs it.
std = 'lua51'
read_globals = { 'ARGV', 'KEYS', 'bit', 'cjson', 'cmsgpack', 'redis', 'struct' }

-- The sandbox of Redis lacks these parts of Lua.
not_globals = { 'debug', 'dofile', 'io', 'loadfile', 'module', 'os', 'package', 'print', 'require' }

-- Two scripts begin with era.lua, and each leaves one of its functions to the other.
files['src/store/redis/era+index+list+inbox+stream.lua'] = { ignore = { '211/write_state_even_if_full' } }
files['src/store/redis/era+session.lua'] = { ignore = { '211/count_append' } }
