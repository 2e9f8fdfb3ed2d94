-- Runs a write on KEYS[1] if the key has the state that the user has seen.
local key = KEYS[1]
local seenType, seenDigest, hasValue, seenValue = ARGV[1], ARGV[2], ARGV[3] == "1", ARGV[4]
local marker, readLength = ARGV[5], tonumber(ARGV[6])
local read, write = {unpack(ARGV, 7, 6 + readLength)}, {unpack(ARGV, 7 + readLength)}
local conflict = {err = "CONFLICT another client has changed the key"}

local function failed(reply)
  return type(reply) == "table" and reply.err
end

local function wasSeen(reply)
  if type(reply) == "table" then reply = #reply end
  if type(reply) == "number" then return reply == tonumber(seenValue) end
  return reply == (hasValue and seenValue)
end

local found = redis.pcall("TYPE", key)
if failed(found) then return found end
if found.ok ~= seenType then return conflict end
if seenDigest ~= "" and digest(key) ~= seenDigest then return conflict end

if readLength > 0 then
  local reply = redis.pcall(unpack(read))
  if failed(reply) then return reply end
  if not wasSeen(reply) then return conflict end
end

-- No command removes an element by its index, and the list may have others with the same value.
if read[1] == "LINDEX" and write[1] == "LREM" then
  local marked = redis.pcall("LSET", key, read[3], marker)
  if failed(marked) then return marked end
  write = {"LREM", key, 1, marker}
end

local reply = redis.pcall(unpack(write))
if failed(reply) then return reply end
return {ok = "OK"}
