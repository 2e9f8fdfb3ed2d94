-- digest returns a hash of a key's value. Every replica computes it before a write, so its cost is bounded: for a key of more
-- than maxBytes, it covers the size and the part that the page shows first.
local function digest(key)
  local maxBytes = 4 * 1024 * 1024
  local size = redis.call("MEMORY", "USAGE", key) or 0
  if size <= maxBytes then return redis.sha1hex(redis.call("DUMP", key) or "") end
  local readsByType = {
    string = {{"GETRANGE", key, 0, 16383}},
    list = {{"LLEN", key}, {"LRANGE", key, 0, 99}},
    hash = {{"HLEN", key}, {"HSCAN", key, 0, "COUNT", 100}},
    set = {{"SCARD", key}, {"SSCAN", key, 0, "COUNT", 100}},
    zset = {{"ZCARD", key}, {"ZRANGE", key, 0, 99, "WITHSCORES"}},
    stream = {{"XLEN", key}, {"XREVRANGE", key, "+", "-", "COUNT", 100}},
  }
  local replies = {size}
  for i, read in ipairs(readsByType[redis.call("TYPE", key).ok] or {}) do
    replies[i + 1] = redis.call(unpack(read))
  end
  return redis.sha1hex(cmsgpack.pack(replies))
end
