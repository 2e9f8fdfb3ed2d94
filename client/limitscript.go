package client

// limitScript emulates CACHE.LIMIT. The key is a hash. For a bucket it holds the time at which the bucket is full
// again, for a sliding window the counts of its 32 slices, and for a fixed window its count. Times are in microseconds
// of the server's clock.
var limitScript = newScript(`
local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]
local n = ARGV[1] + 0
local asked = n == 0 and 1 or n
local state, changes, dead = {}, {}, {}
local all = redis.call('HGETALL', KEYS[1])
for i = 1, #all, 2 do state[all[i]] = all[i + 1] + 0 end

-- Each kind returns what remains, how long to wait for n more, how long until all is there, and a function that takes n.
local kinds = {}

function kinds.BUCKET(count, period, burst)
  local field, each = 'b' .. period, period / count
  local full = math.max(state[field] or 0, now)
  local over = full + asked * each - now - burst * each
  local wait = asked > burst and -1 or math.max(over, 0)
  return math.floor((now + burst * each - full) / each), wait, full - now, function()
    changes[field] = math.max(full + n * each, now)
    return changes[field] - now
  end
end

function kinds.WINDOW(count, period)
  local slice = period / 32
  local current, used, last, slices = math.floor(now / slice), 0, nil, {}
  for field, value in pairs(state) do
    local at = string.match(field, '^w' .. period .. ':(%d+)$')
    if at and at + 0 < current - 32 then
      dead[#dead + 1] = field
    elseif at and value > 0 then
      used = used + value
      slices[#slices + 1] = at + 0
    end
  end
  table.sort(slices)
  local function gone(at) return (at + 33) * slice - now end
  local wait, left = asked > count and -1 or 0, used
  for _, at in ipairs(slices) do
    if wait < 0 or left + asked <= count then break end
    left = left - state['w' .. period .. ':' .. string.format('%.0f', at)]
    wait = gone(at)
  end
  return math.max(count - used, 0), wait, #slices > 0 and gone(slices[#slices]) or 0, function()
    local back = -n
    for i = #slices, 1, -1 do
      local field = 'w' .. period .. ':' .. string.format('%.0f', slices[i])
      if back <= 0 then break end
      changes[field] = math.max(state[field] - back, 0)
      back = back - state[field]
    end
    if n <= 0 then return #slices > 0 and gone(slices[#slices]) or 0 end
    local field = 'w' .. period .. ':' .. string.format('%.0f', current)
    changes[field] = (state[field] or 0) + n
    return gone(current)
  end
end

function kinds.FIXED(count, period)
  local window = math.floor(now / period)
  local at, field = 'p' .. period, 'f' .. period
  local used = state[at] == window and state[field] or 0
  local rest = (window + 1) * period - now
  local wait = asked > count and -1 or (used + asked > count and rest or 0)
  return math.max(count - used, 0), wait, used > 0 and rest or 0, function()
    changes[at], changes[field] = window, math.max(used + n, 0)
    return changes[field] > 0 and rest or 0
  end
end

local limits, i = {}, 2
while ARGV[i] do
  local burst = ARGV[i] == 'BUCKET' and ARGV[i + 3] + 0 or nil
  local remaining, wait, reset, take = kinds[ARGV[i]](ARGV[i + 1] + 0, ARGV[i + 2] * 1000, burst)
  limits[#limits + 1] = {most = burst or ARGV[i + 1] + 0, remaining = remaining, wait = wait, reset = reset, take = take}
  i = i + (burst and 4 or 3)
end

local granted, which = n, 1
for i, limit in ipairs(limits) do
  local best = limits[which]
  if limit.wait ~= 0 then granted = 0 end
  local longer = best.wait >= 0 and (limit.wait < 0 or limit.wait > best.wait)
  if longer or limit.wait == best.wait and limit.remaining < best.remaining then which = i end
end
local tight = limits[which]
if granted ~= 0 then
  local life = 0
  for _, limit in ipairs(limits) do
    limit.reset = limit.take()
    life = math.max(life, limit.reset)
  end
  for field, value in pairs(changes) do redis.call('HSET', KEYS[1], field, string.format('%.17g', value)) end
  if #dead > 0 then redis.call('HDEL', KEYS[1], unpack(dead)) end
  redis.call('PEXPIRE', KEYS[1], math.ceil(life / 1000) + 1)
  tight.remaining = math.min(math.max(tight.remaining - n, 0), tight.most)
end
local function ms(us) return us < 0 and -1 or math.ceil(us / 1000) end
return {granted, tight.remaining, ms(tight.wait), ms(tight.reset), which}`)
