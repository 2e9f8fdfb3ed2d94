package workloads

import "strings"

// Steps that several workloads share.
const (
	getString    = "GET s:{id}"
	setString    = "SET s:{id} {text:100} EX 3600"
	storeSession = "HSET u:{id} user {text:12} token {text:64} cart {text:300} seen {now}"
	pushToFeed   = "LPUSH c:{id} {text:80}"
	storeCounter = "HSET counts f{id} 1"
	storeScore   = "ZADD board {rand:1000000} p{id}"
	addDueJob    = "ZADD due {rand:1000000} {text:200}"
	addMessage   = "XADD chat:{id} MAXLEN ~ 200 * from u{rand:1000} body {text:60}"
	addToFeed    = "ZADD feed:{id} {now} post:{seq}"
)

var tuned = []Workload{
	{Name: "get", Connections: 50, Depth: 16, Size: UsualKeys, Setup: setString, Step: getString},
	{Name: "get, unpipelined", Connections: 50, Depth: 1, Size: UsualKeys, Setup: setString, Step: getString},
	{Name: "set", Connections: 50, Depth: 16, Size: UsualKeys, Step: setString},
	{Name: "set, unpipelined", Connections: 50, Depth: 1, Size: UsualKeys, Step: setString},
	{Name: "set 20 KB", Connections: 20, Depth: 1, Size: 2000, Step: "SET page:{id} {text:20000} EX 3600"},
	{Name: "mset 20", Connections: 20, Depth: 4, Size: UsualKeys, Setup: "SET m:{id} {text:50}",
		Step: "MSET" + strings.Repeat(" m:{other} {text:50}", 20)},
	{Name: "get and set, mixed", Connections: 50, Depth: 4, Size: UsualKeys, Setup: setString,
		Step: strings.Repeat("GET s:{other}; ", 3) + setString},
	{Name: "session read", Connections: 50, Depth: 8, Size: 30_000, Setup: storeSession,
		Step: "HGETALL u:{id}; EXPIRE u:{id} 1800"},
	{Name: "session write", Connections: 50, Depth: 8, Size: 30_000, Setup: storeSession,
		Step: "HSET u:{id} seen {now} cart {text:300}; EXPIRE u:{id} 1800"},
	{Name: "fixed window", Connections: 50, Depth: 8, Size: 20_000, Step: "MULTI; INCR f:{id}; EXPIRE f:{id} 60; EXEC"},
	{Name: "sliding window", Connections: 50, Depth: 4, Size: 2000,
		Step: "MULTI; ZREMRANGEBYSCORE w:{id} 0 {ago:3000}; ZCARD w:{id}; ZADD w:{id} {now} {text:36}; EXPIRE w:{id} 60; EXEC"},
	{Name: "script: counter", Connections: 50, Depth: 8, Size: 20_000, Script: counterScript, Step: "EVALSHA {script} 1 r:{id}"},
	{Name: "script: token bucket", Connections: 50, Depth: 8, Size: 20_000, Script: tokenBucketScript,
		Step: "EVALSHA {script} 1 b:{id} {now}"},
	{Name: "script: job", Connections: 50, Depth: 2, Size: 10_000, Script: jobScript,
		Step: `EVALSHA {script} 1 q {"attempts":3,"delay":0} {text:500} {now} {size}`},
	{Name: "lock and unlock", Connections: 50, Depth: 4, Size: 1000, Script: unlockScript,
		Step: "SET l:{seq} owner NX PX 30000; EVALSHA {script} 1 l:{seq} owner"},
	{Name: "queue", Connections: 50, Depth: 8, Size: 20_000, Setup: "LPUSH queue {text:300}",
		Step: "SADD queues default; LPUSH queue {text:300}; RPOP queue"},
	{Name: "capped list", Connections: 50, Depth: 8, Size: 1000, Setup: pushToFeed, Fill: 100, Step: pushToFeed + "; LTRIM c:{id} 0 99"},
	{Name: "list range", Connections: 50, Depth: 8, Size: 1000, Setup: pushToFeed, Fill: 100, Step: "LRANGE c:{id} 0 49"},
	{Name: "set: add existing", Connections: 50, Depth: 16, Size: 200_000, Step: "SADD big m{id}"},
	{Name: "set: add new", Connections: 50, Depth: 16, Size: 80_000, Step: "SADD new {text:16}"},
	{Name: "set: member", Connections: 50, Depth: 16, Size: 200_000, Setup: "SADD big m{id}0", Step: "SISMEMBER big m{id}{rand:2}"},
	{Name: "set: intersect", Connections: 20, Depth: 2, Size: 100, Setup: "SADD tag:{id} item{rand:20000}", Fill: 1000,
		Step: "SINTER tag:{id} tag:{other}"},
	{Name: "hash: increment", Connections: 50, Depth: 16, Size: 100_000, Setup: storeCounter, Step: "HINCRBY counts f{id} 1"},
	{Name: "hash: field", Connections: 50, Depth: 16, Size: 100_000, Setup: storeCounter, Step: "HGET counts f{id}"},
	{Name: "leaderboard write", Connections: 50, Depth: 16, Size: 100_000, Setup: storeScore, Step: "ZINCRBY board {rand:100} p{id}"},
	{Name: "leaderboard read", Connections: 50, Depth: 8, Size: 100_000, Setup: storeScore,
		Step: "ZREVRANK board p{id}; ZREVRANGE board 0 9 WITHSCORES"},
	{Name: "scheduler", Connections: 50, Depth: 8, Size: 50_000, Setup: addDueJob, Step: addDueJob + "; ZPOPMIN due"},
	{Name: "stream write", Connections: 50, Depth: 16, Size: 50_000,
		Step: "XADD events MAXLEN ~ {size} * type click user {rand:100000} data {text:100}"},
	{Name: "stream group", Connections: 50, Depth: 8, Size: 50_000, Create: "XGROUP CREATE work g $ MKSTREAM",
		Step: "XADD work MAXLEN ~ {size} * data {text:100}; XREADGROUP GROUP g c COUNT 1 NOACK STREAMS work >"},
	{Name: "hyperloglog", Connections: 50, Depth: 16, Size: 20, Setup: "PFADD h:{id}" + strings.Repeat(" {text:12}", 100), Fill: 100,
		Step: "PFADD h:{id} {text:12}"},
	{Name: "bitmap", Connections: 50, Depth: 16, Size: 10, Fill: 1000, Step: "SETBIT bits:{id} {rand:4000000} 1"},
	{Name: "geo search", Connections: 20, Depth: 4, Size: 50_000,
		Setup: "GEOADD places 13.{rand:10}{rand:10}{rand:1000} 52.{rand:10}{rand:10}{rand:1000} p{id}",
		Step:  "GEOSEARCH places FROMLONLAT 13.{rand:10}{rand:10}5 52.{rand:10}{rand:10}5 BYRADIUS 2 km ASC COUNT 10"},
	{Name: "publish", Connections: 50, Depth: 16, Size: 100, Step: "PUBLISH room:{id} {text:100}"},
}

var control = []Workload{
	{Name: "mget 10", Connections: 50, Depth: 2, Size: 50_000, Setup: "SET fragment:{id} {text:400}",
		Step: "MGET" + strings.Repeat(" fragment:{other}", 10)},
	{Name: "get and extend", Connections: 50, Depth: 8, Size: 30_000, Setup: "SETEX sess:{id} 1800 {text:250}", Step: "GETEX sess:{id} EX 1800"},
	{Name: "tagged write", Connections: 50, Depth: 4, Size: 30_000,
		Step: "SETEX view:{id} 600 {text:1000}; SADD tagged:{rand:50} view:{id}; UNLINK view:{other}"},
	{Name: "statistics", Connections: 50, Depth: 4, Size: 5000,
		Step: "HINCRBY stat:{id} status{rand:5} 1; HINCRBYFLOAT stat:{id} seconds 0.{rand:1000}; PEXPIRE stat:{id} 86400000"},
	{Name: "profile fields", Connections: 50, Depth: 8, Size: 30_000,
		Setup: "HSET p:{id} name {text:16} email {text:24} plan {text:6} locale {text:5} avatar {text:50}",
		Step:  "HMGET p:{id} name plan locale; EXISTS banned:{id}"},
	{Name: "replace and index", Connections: 50, Depth: 4, Size: 20_000,
		Step: "MULTI; DEL o:{id}; HSET o:{id} state {text:8} total {rand:10000}; ZADD updated {now} o:{id}; EXEC"},
	{Name: "script: cell rate", Connections: 50, Depth: 4, Size: 20_000, Script: cellRateScript, Step: "EVALSHA {script} 1 rate:{id} {now} 100 20"},
	{Name: "reliable queue", Connections: 50, Depth: 4, Size: 1000,
		Step: "RPUSH todo:{seq} job{id}; LMOVE todo:{seq} doing LEFT RIGHT; LREM doing 1 job{id}"},
	{Name: "presence", Connections: 50, Depth: 4, Size: 2000, Setup: "SADD online:{id} u{rand:40}", Fill: 20,
		Step: "SADD online:{id} u{rand:40}; SREM online:{id} u{rand:40}; SMEMBERS online:{id}"},
	{Name: "timeline", Connections: 50, Depth: 4, Size: 250, Setup: addToFeed, Fill: 200,
		Step: addToFeed + "; ZREMRANGEBYRANK feed:{id} 0 -201; ZREVRANGEBYSCORE feed:{other} +inf -inf LIMIT 0 20"},
	{Name: "chat history", Connections: 50, Depth: 4, Size: 250, Setup: addMessage, Fill: 200, Step: addMessage + "; XREVRANGE chat:{other} + - COUNT 10"},
	{Name: "usage counters", Connections: 50, Depth: 8, Size: 1000, Fill: 10,
		Step: "BITFIELD usage:{id} OVERFLOW SAT INCRBY u16 #{rand:1440} 1; PFADD users:{id} u{rand:300}"},
}

var latency = []Workload{
	{Name: "set, one client", Connections: 1, Depth: 1, Size: 1000, Step: setString},
}

var ordinary = []Workload{
	{Name: "ordinary get, 1 client", Connections: 1, Depth: 1, Size: UsualKeys, Setup: setString, Step: getString},
	{Name: "ordinary get, 8 clients", Connections: 8, Depth: 1, Size: UsualKeys, Setup: setString, Step: getString},
	{Name: "ordinary set, 8 clients", Connections: 8, Depth: 1, Size: UsualKeys, Step: setString},
	{Name: "ordinary set 20 KB, 8 clients", Connections: 8, Depth: 1, Size: 2000, Step: "SET page:{id} {text:20000} EX 3600"},
	{Name: "ordinary session, 16 clients", Connections: 16, Depth: 1, Size: 30_000,
		Step: "HSET u:{id} seen {now}; HGETALL u:{id}; EXPIRE u:{id} 1800"},
	{Name: "ordinary limiter, 16 clients", Connections: 16, Depth: 1, Size: 20_000, Step: "MULTI; INCR f:{id}; EXPIRE f:{id} 60; EXEC"},
	{Name: "ordinary enqueue, 4 clients", Connections: 4, Depth: 1, Size: 1000, Step: "SADD queues default; LPUSH queue {text:300}"},
}

// counterScript counts the requests of a window that begins with the first.
const counterScript = `
local count = redis.call('INCR', KEYS[1])
if count == 1 then redis.call('PEXPIRE', KEYS[1], 60000) end
return count`

// tokenBucketScript takes a token from a bucket of 100 that gains ten per second. ARGV[1] is the time.
const tokenBucketScript = `
local bucket = redis.call('HMGET', KEYS[1], 'tokens', 'at')
local now = tonumber(ARGV[1])
local elapsed = now - (tonumber(bucket[2]) or now)
local tokens = math.min(100, (tonumber(bucket[1]) or 100) + elapsed * 0.01)
if tokens < 1 then return 0 end
redis.call('HMSET', KEYS[1], 'tokens', tokens - 1, 'at', now)
redis.call('EXPIRE', KEYS[1], 600)
return 1`

// unlockScript releases a lock if ARGV[1] owns it.
const unlockScript = `
if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
return redis.call('DEL', KEYS[1])`

// jobScript adds a job to a queue, takes it and completes it. Its arguments are the job's options, its data, the time, and the
// length of the stream of events.
const jobScript = `
local prefix = KEYS[1] .. ':'
local id = redis.call('INCR', prefix .. 'id')
local options = cjson.decode(ARGV[1])
redis.call('HSET', prefix .. id, 'data', ARGV[2], 'opts', cjson.encode(options), 'at', ARGV[3])
redis.call('LPUSH', prefix .. 'wait', id)
redis.call('XADD', prefix .. 'events', 'MAXLEN', '~', ARGV[4], '*', 'event', 'added', 'id', id)
local taken = redis.call('RPOPLPUSH', prefix .. 'wait', prefix .. 'active')
local job = redis.call('HGETALL', prefix .. taken)
redis.call('LREM', prefix .. 'active', -1, taken)
redis.call('DEL', prefix .. taken)
return job`

// cellRateScript limits a rate by the time at which the next request is due. Its arguments are the time, the interval between
// requests, and the size of a burst.
const cellRateScript = `
local now, interval, burst = tonumber(ARGV[1]), tonumber(ARGV[2]), tonumber(ARGV[3])
local due = math.max(tonumber(redis.call('GET', KEYS[1])) or now, now) + interval
local wait = due - now - burst * interval
if wait > 0 then return {0, tostring(wait / 1000)} end
redis.call('SET', KEYS[1], string.format('%d', due), 'EX', 600)
return {math.floor(-wait / interval) + 1, '0'}`
