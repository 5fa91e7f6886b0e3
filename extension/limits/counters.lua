-- Counts a request under KEYS[1], by Redis's clock. ARGV is the plugin's name, its numbers, and the
-- data plane's time in milliseconds, which is used if an ACL denies TIME.
-- Returns whether the request passes (1 or 0), how many more would, and a time in milliseconds.
-- Each call names KEYS[1] itself: Alibaba Cloud's clusters refuse a script that has its key in a variable.
local clock = redis.pcall('TIME')
local now = clock.err and tonumber(ARGV[#ARGV]) or clock[1] * 1000 + clock[2] / 1000
local plugins = {}

-- A window begins with its first request. A sliding one also counts the part of the window before it
-- that lies within the last `length`. Requests in `passed` have passed already; `asked` is 1 or 0.
plugins['limit-count'] = function(size, length, sliding, passed, asked)
  local had = redis.call('HMGET', KEYS[1], 'ends', 'used', 'before')
  local ends, used, before = tonumber(had[1]) or 0, tonumber(had[2]), tonumber(had[3])
  if now >= ends + sliding * length then
    ends, used, before = math.floor(now) + length, 0, 0
  elseif now >= ends then
    ends, used, before = ends + length, 0, used
  end
  local left = math.max(0, size - used - passed - math.ceil(before * (ends - now) / length))
  local taken = math.min(asked, left)
  if passed + taken > 0 then
    redis.call('HSET', KEYS[1], 'ends', ends, 'used', used + passed + taken, 'before', before)
    redis.call('PEXPIRE', KEYS[1], math.ceil(ends - now) + sliding * length)
  end
  return {taken, left - taken, math.ceil(ends - now)}
end

-- A leaky bucket: `level` requests are ahead of this one.
plugins['limit-req'] = function(rate, burst)
  local had = redis.call('HMGET', KEYS[1], 'level', 'at')
  local level = had[1] and math.max(0, had[1] - math.max(0, now - had[2]) * rate / 1000) or 0
  if level > burst then
    return {0, 0, 0}
  end
  redis.call('HSET', KEYS[1], 'level', level + 1, 'at', now)
  redis.call('PEXPIRE', KEYS[1], math.ceil((level + 1) * 1000 / rate))
  return {1, 0, level * 1000 / rate}
end

-- Running requests by their start. Those of a data plane that died leave after `ttl`.
plugins['limit-conn'] = function(size, ttl, request)
  redis.call('ZREMRANGEBYSCORE', KEYS[1], 0, now - ttl)
  if redis.call('ZCARD', KEYS[1]) >= size and not redis.call('ZSCORE', KEYS[1], request) then -- the call may be a retry
    return {0, 0, 0}
  end
  redis.call('ZADD', KEYS[1], now, request)
  redis.call('PEXPIRE', KEYS[1], ttl)
  return {1, 0, 0}
end

local args = {}
for i = 2, #ARGV do
  args[i - 1] = tonumber(ARGV[i]) or ARGV[i]
end
return plugins[ARGV[1]](unpack(args))
