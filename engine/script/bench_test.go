package script

import (
	"regexp"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/reply"
)

// stubHost replies to commands immediately, with fixed results such as a lock's token.
type stubHost struct{ token []byte }

func (q stubHost) Call(args [][]byte, to reply.Writer) {
	switch string(args[0]) {
	case "GET":
		to.Bulk(q.token)
	case "HMGET":
		to.Array(2)
		to.BulkString("12.5")
		to.BulkString("999.25")
	case "ZRANGEBYSCORE":
		to.Array(2)
		to.BulkString("a")
		to.BulkString("b")
	default:
		to.Int(1)
	}
}
func (stubHost) Log(int, string)              {}
func (stubHost) Allows([][]byte) (bool, bool) { return true, true }

const unlock = `if redis.call('GET',KEYS[1]) == ARGV[1] then return redis.call('DEL',KEYS[1]) end return 0`

var benchmarks = []struct{ name, source string }{
	{"million additions", "local x = 0 for i = 1, 1000000 do x = x + i end return x"},
	{"string building", "local t = {} for i = 1, 10000 do t[#t+1] = 'item:' .. i end return #table.concat(t, ',')"},
	{"table fill", "local t = {} for i = 1, 10000 do t[i] = i t['k' .. i % 100] = i end return #t"},
	{"fields", "local t = {a = 1, b = 2} for i = 1, 100000 do t.a = t.a + t.b end return t.a"},
	{"calls", "local function f(x) return x end local n = 0 for i = 1, 100000 do n = n + f(i) + math.max(i, 5) end return n"},
	{"sort", "local t = {} for i = 1, 5000 do t[i] = (i * 7919) % 5003 end table.sort(t) return t[1]"},
	{"json", "local t = {} for i = 1, 500 do t[i] = {id = i, name = 'n' .. i} end return #cjson.encode(cjson.decode(cjson.encode(t)))"},
	{"unlock", unlock},
	{"token bucket", `local rate, burst, now = 10, 20, 1000.5
		local t = redis.call('HMGET', KEYS[1], 'tokens', 'at')
		local tokens, at = tonumber(t[1]) or burst, tonumber(t[2]) or now
		tokens = math.min(burst, tokens + (now - at) * rate)
		local allowed = tokens >= 1
		if allowed then tokens = tokens - 1 end
		redis.call('HMSET', KEYS[1], 'tokens', tokens, 'at', now)
		redis.call('EXPIRE', KEYS[1], 60)
		return {allowed and 1 or 0, tostring(tokens)}`},
	{"job queue", `redis.call('ZADD', 'delayed', 1, 'a', 2, 'b')
		local n = 0
		for i, id in ipairs(redis.call('ZRANGEBYSCORE', 'delayed', 0, 100, 'LIMIT', 0, 100)) do
			for j = 1, 50 do n = n + #cmsgpack.pack({id = id, attempt = j, at = 1000 + j}) end
			redis.call('LPUSH', 'wait', id)
			redis.call('RPOP', 'wait')
		end
		return n`},
}

// cpuTime returns the process's CPU time, which is more meaningful than wall time on a busy machine.
func cpuTime() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u) // cannot fail with these arguments
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

func BenchmarkScripts(b *testing.B) {
	token := []byte("0123456789abcdef")
	keys, args := [][]byte{[]byte("lock:resource")}, [][]byte{token}
	for _, test := range benchmarks {
		b.Run(test.name, func(b *testing.B) {
			p, err := Compile(test.source, "@user_script")
			if err != nil {
				b.Fatal(err)
			}
			s := NewState(stubHost{token})
			b.ReportAllocs()
			from := cpuTime()
			for b.Loop() {
				if err := s.Run(p, "label", keys, args, generousLimits, reply.Discard); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(cpuTime()-from)/float64(b.N), "cpu-ns/op")
		})
	}
}

// BenchmarkRedis runs the same scripts in redis-server, and reports its own measurement of the time per call.
func BenchmarkRedis(b *testing.B) {
	r := startRedis(b)
	perCall := regexp.MustCompile(`cmdstat_eval:.*usec_per_call=([0-9.]+)`)
	for _, test := range benchmarks {
		b.Run(test.name, func(b *testing.B) {
			r.Do("CONFIG", "RESETSTAT")
			for b.Loop() {
				r.Do("DEL", "lock:resource")
				if test.source == unlock {
					r.Do("SET", "lock:resource", "0123456789abcdef")
				}
				r.Do("EVAL", test.source, "1", "lock:resource", "0123456789abcdef")
			}
			found := perCall.FindStringSubmatch(r.Do("INFO", "commandstats"))
			us, err := strconv.ParseFloat(found[1], 64)
			if err != nil {
				b.Fatal(err)
			}
			b.ReportMetric(us*1000, "server-ns/op")
		})
	}
}
