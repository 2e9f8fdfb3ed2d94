package server

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/internal/limits/eviction"
	"github.com/larder-db/larder/server/node"
)

const oom = "-OOM command not allowed when used memory > 'maxmemory'.\r\n"

// small has the directives of a server with the minimum of memory for data: about 8 MB.
var small = []string{"overflow no", "maxmemory 8mb", "appendfsync everysec"}

// infoOf returns a numeric field of INFO.
func infoOf(c *servertest.Client, name string) int64 {
	c.T.Helper()
	n, err := strconv.ParseInt(infoFields(c.Do("INFO", "everything"))[name], 10, 64)
	if err != nil {
		c.T.Fatalf("INFO's %s: %v", name, err)
	}
	return n
}

const fillValue = 1000

// minSmallKeys is a number of values of fillValue bytes that must fit into a server with the directives of small.
const minSmallKeys = 6000

// fill sets the keys prefix:from to prefix:to-1 in pipelines, with the given options of SET. All writes must succeed.
func fill(c *servertest.Client, prefix string, from, to int, options ...string) {
	c.T.Helper()
	value := strings.Repeat("v", fillValue)
	for at := from; at < to; {
		next := min(to, at+64)
		var b strings.Builder
		for i := at; i < next; i++ {
			b.WriteString(servertest.Encode(append([]string{"SET", fmt.Sprintf("%s:%d", prefix, i), value}, options...)...))
		}
		c.Send(b.String())
		for ; at < next; at++ {
			c.Want("+OK\r\n")
		}
	}
}

// countPresent returns how many of the keys prefix:from to prefix:to-1 exist.
func countPresent(c *servertest.Client, prefix string, from, to int) (n int) {
	c.T.Helper()
	for at := from; at < to; {
		next := min(to, at+256)
		var b strings.Builder
		for i := at; i < next; i++ {
			b.WriteString(servertest.Encode("EXISTS", fmt.Sprintf("%s:%d", prefix, i)))
		}
		c.Send(b.String())
		for ; at < next; at++ {
			if c.Reply() == ":1\r\n" {
				n++
			}
		}
	}
	return n
}

// atRest calls count while no keys are being evicted or loaded, and repeats it if some were.
func (ts *testServer) atRest(c *servertest.Client, count func()) {
	ts.t.Helper()
	sh := ts.host.Node.Sole()
	idle := func() bool {
		return !sh.BeyondLow() && !sh.Runs(node.JobEvict) && !sh.Runs(node.JobLoad) && sh.Engine.Keys().AllWarm()
	}
	servertest.Eventually(ts.t, "eviction is idle", func() bool {
		if !idle() {
			return false
		}
		before := infoOf(c, "evicted_keys")
		count()
		return idle() && infoOf(c, "evicted_keys") == before
	})
}

// age advances the clock that eviction uses for recency.
func (ts *testServer) age(rounds uint32) {
	ts.host.Node.Sole().Engine.Keys().SetRecencyClock(1<<31 + 20*rounds)
}

func policy(name string, more ...string) []string {
	return append(append([]string{"maxmemory-policy " + name}, small...), more...)
}

// TestNoEviction checks that with noeviction, a full server keeps all keys and rejects writes that add data, until DEL, FLUSHALL or a
// higher maxmemory makes room.
func TestNoEviction(t *testing.T) {
	t.Parallel()
	megabytes := long.Shrink(8, 3)
	ts := start(t, policy("noeviction", fmt.Sprintf("maxmemory %dmb", megabytes))...)
	c := ts.dial()
	value := strings.Repeat("v", fillValue)
	n := long.Shrink(minSmallKeys, 1600)
	fill(c, "k", 0, n)
	for ; ; n++ {
		reply := c.Do("SET", fmt.Sprintf("k:%d", n), value)
		if reply == oom {
			break
		}
		if reply != "+OK\r\n" || n > 20_000 {
			t.Fatalf("SET %d: %q", n, reply)
		}
	}
	if n > 1025*megabytes {
		t.Errorf("%d keys of 1 KB fit into %d MB", n, megabytes)
	}
	for _, l := range []string{"SET k:0 x", "APPEND k:0 x", "INCR n", "SETRANGE k:0 0 a", "MSET a b"} {
		if got := c.Do(strings.Fields(l)...); got != oom {
			t.Errorf("%s: %q", l, got)
		}
	}
	if got := countPresent(c, "k", 0, n); got != n {
		t.Errorf("%d of %d keys exist", got, n)
	}
	c.Must("EXPIRE k:1 1000", ":1\r\n")
	if infoOf(c, "current_eviction_exceeded_time") < 0 || infoOf(c, "evicted_keys") != 0 {
		t.Error("INFO reports evictions")
	}
	for i := range n / 4 { // DEL needs no room, and makes some
		c.Send(servertest.Line(fmt.Sprintf("DEL k:%d", i)))
	}
	for range n / 4 {
		c.Want(":1\r\n")
	}
	servertest.Eventually(t, "there is room again", func() bool { return c.Do("SET", "a", "b") == "+OK\r\n" })
	fill(c, "m", 0, n/8)
	c.Must("FLUSHALL", "+OK\r\n")
	fill(c, "f", 0, n-n/10) // flushed data is not counted, or writes wait until it is freed
	c.Must("CONFIG SET maxmemory 0", "+OK\r\n")
	fill(c, "g", 0, n)
	if countPresent(c, "f", 0, n-n/10) != n-n/10 || countPresent(c, "g", 0, n) != n {
		t.Error("keys are missing")
	}
}

// TestAllKeysPolicies checks that the allkeys policies accept all writes, keep memory within maxmemory and, except for random, keep
// frequently used keys. Evictions are logged, so a reload gives the same data.
func TestAllKeysPolicies(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	for _, name := range long.Or([]string{"allkeys-lru", "allkeys-lfu", "allkeys-random"}, []string{"allkeys-lfu"}) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ts := start(t, policy(name, "enable-debug-command yes", "lfu-log-factor 0")...) // with a factor of 0, every access counts
			c := ts.dial()
			ts.age(0)
			const hot, each = 1000, 4000
			rounds := long.Shrink(8, 3)
			fill(c, "hot", 0, hot)
			for range 5 {
				countPresent(c, "hot", 0, hot)
				touchAll(c, "hot", 0, hot)
			}
			for r := range rounds {
				ts.age(uint32(r + 1))
				touchAll(c, "hot", 0, hot)
				fill(c, "cold", r*each, (r+1)*each)
			}
			kept, total := 0, 0
			ts.atRest(c, func() {
				kept = countPresent(c, "hot", 0, hot)
				total = kept + countPresent(c, "cold", 0, rounds*each)
			})
			if name == "allkeys-random" && kept > hot/2 || name != "allkeys-random" && kept < hot*95/100 {
				t.Errorf("%d of %d keys in use are left", kept, hot)
			}
			if total < 5000 || total > 8200 {
				t.Errorf("%d keys are left", total)
			}
			servertest.Eventually(t, "the data is within its bound", func() bool { return infoOf(c, "current_eviction_exceeded_time") == 0 })
			if got := infoOf(c, "evicted_keys"); got != int64(hot+rounds*each-total) {
				t.Errorf("evicted_keys is %d, but %d are gone", got, hot+rounds*each-total)
			}
			if got := c.Do("DBSIZE"); got != fmt.Sprintf(":%d\r\n", total) {
				t.Errorf("DBSIZE %q of %d keys", got, total)
			}
			digest := c.Do("DEBUG", "DIGEST")
			c.Must("DEBUG RELOAD", "+OK\r\n")
			if got := c.Do("DEBUG", "DIGEST"); got != digest {
				t.Errorf("the digest was %q and is %q after a reload", digest, got)
			}
			servertest.Eventually(t, "all keys are loaded again", func() bool { return ts.host.Node.Sole().Engine.Keys().AllWarm() })
			c.Must("CONFIG RESETSTAT", "+OK\r\n")
			if got := infoOf(c, "evicted_keys"); got != 0 {
				t.Errorf("evicted_keys is %d after a reset", got)
			}
		})
	}
}

// touchAll reads keys.
func touchAll(c *servertest.Client, prefix string, from, to int) {
	c.T.Helper()
	for at := from; at < to; {
		next := min(to, at+256)
		var b strings.Builder
		for i := at; i < next; i++ {
			b.WriteString(servertest.Encode("GET", fmt.Sprintf("%s:%d", prefix, i)))
		}
		c.Send(b.String())
		for ; at < next; at++ {
			c.Reply()
		}
	}
}

// TestVolatilePolicies checks that the volatile policies never evict a key without a TTL, choose among the others by the policy, and
// refuse writes when only keys without a TTL remain.
func TestVolatilePolicies(t *testing.T) {
	long.Costly(t, "fills the memory several times")
	for _, name := range long.Or([]string{"volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"}, []string{"volatile-ttl"}) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ts := start(t, policy(name, "enable-debug-command yes")...)
			c := ts.dial()
			ts.age(0)
			const plain, hot, each, rounds = 3000, 500, 2000, 8
			fill(c, "plain", 0, plain)
			fill(c, "hot", 0, hot, "EX", "100000") // these expire last
			for r := range rounds {
				ts.age(uint32(r + 1))
				touchAll(c, "hot", 0, hot)
				fill(c, "cold", r*each, (r+1)*each, "EX", strconv.Itoa(1000*(r+1)))
			}
			if got := countPresent(c, "plain", 0, plain); got != plain {
				t.Errorf("%d of %d keys without a TTL remain", got, plain)
			}
			kept := countPresent(c, "hot", 0, hot)
			if name != "volatile-random" && kept < hot*95/100 {
				t.Errorf("%d of %d keys that should be evicted last remain", kept, hot)
			}
			if name == "volatile-ttl" {
				if first, last := countPresent(c, "cold", 0, each), countPresent(c, "cold", (rounds-1)*each, rounds*each); first > each/20 || last < each/2 {
					t.Errorf("%d of the keys that expire first remain, and %d of those that expire last", first, last)
				}
			}
			value := strings.Repeat("v", fillValue)
			n := 0
			for ; n < 20_000; n++ {
				if reply := c.Do("SET", fmt.Sprintf("more:%d", n), value); reply == oom {
					break
				} else if reply != "+OK\r\n" {
					t.Fatalf("%q", reply)
				}
			}
			if left := countPresent(c, "cold", 0, rounds*each) + countPresent(c, "hot", 0, hot); n == 20_000 || left != 0 {
				t.Errorf("%d keys without a TTL were accepted, and %d with a TTL remain", n, left)
			}
			if got := countPresent(c, "plain", 0, plain) + countPresent(c, "more", 0, n); got != plain+n {
				t.Errorf("%d of %d keys without a TTL remain", got, plain+n)
			}
			c.Must("EXPIRE plain:0 1000", ":1\r\n")
			for i := 1; i < 400; i++ {
				c.Must(fmt.Sprintf("EXPIRE plain:%d 1000", i), ":1\r\n")
			}
			servertest.Eventually(t, "keys can be evicted again", func() bool { return c.Do("SET", "a", value) == "+OK\r\n" })
		})
	}
}

// TestEvictionIsChosenAtRunTime checks that changing overflow and maxmemory-policy on a full server takes effect at once: it refuses
// writes, then evicts down to memory, then overflows to disk again.
func TestEvictionIsChosenAtRunTime(t *testing.T) {
	long.Test(t, "waits for background loading, which yields to all other work, including parallel tests")
	ts := start(t, "maxmemory 8mb", "appendfsync everysec")
	c := ts.dial()
	fill(c, "k", 0, 12_000)
	if got := countPresent(c, "k", 0, 12_000); got != 12_000 {
		t.Fatalf("with overflow yes, %d keys exist", got)
	}
	c.Must("CONFIG SET overflow no", "+OK\r\n")
	servertest.Eventually(t, "with more data than memory writes are refused", func() bool { return c.Do("SETRANGE", "k:0", "0", "v") == oom })
	c.Must("GET k:0", servertest.Bulk(strings.Repeat("v", fillValue)))
	c.Must("CONFIG SET maxmemory-policy allkeys-lru", "+OK\r\n")
	servertest.Eventually(t, "all remaining keys are in memory", func() bool {
		return ts.host.Node.Sole().Engine.Keys().AllWarm() && infoOf(c, "current_eviction_exceeded_time") == 0
	})
	left := 0
	ts.atRest(c, func() { left = countPresent(c, "k", 0, 12_000) })
	if gone := infoOf(c, "evicted_keys"); left+int(gone) != 12_000 || left < 5000 || left > 8200 {
		t.Errorf("%d keys are left, %d were evicted", left, gone)
	}
	c.Must("SET a b", "+OK\r\n")
	c.Must("CONFIG SET maxmemory 20mb maxmemory-policy volatile-lru", "+OK\r\n")
	before := infoOf(c, "evicted_keys")
	fill(c, "m", 0, 4000)
	c.Must("CONFIG SET overflow yes", "+OK\r\n")
	fill(c, "n", 0, 12_000)
	if infoOf(c, "evicted_keys") != before || countPresent(c, "m", 0, 4000)+countPresent(c, "n", 0, 12_000) != 16_000 {
		t.Error("keys were evicted against the policy")
	}
}

// TestAccessFrequencyMatchesRedis checks that OBJECT FREQ and OBJECT IDLETIME match redis-server after many kinds of access. With
// lfu-log-factor 0, the counters are deterministic.
func TestAccessFrequencyMatchesRedis(t *testing.T) {
	t.Parallel()
	begun := time.Now()
	theirs := startRedis(t, "--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lfu", "--lfu-log-factor", "0", "--lfu-decay-time", "0").dial()
	ours := start(t, "maxmemory 100mb", "maxmemory-policy allkeys-lfu", "lfu-log-factor 0", "lfu-decay-time 0").dial()
	dump, before := "", ""
	for l := range strings.Lines(`
SET a 1
OBJECT FREQ a
OBJECT IDLETIME a
GET a
GET a
OBJECT FREQ a
STRLEN a
TTL a
TYPE a
EXISTS a
OBJECT FREQ a
TOUCH a
OBJECT FREQ a
SET a 2
OBJECT FREQ a
APPEND a xyz
OBJECT FREQ a
INCR n
INCR n
OBJECT FREQ n
EXPIRE a 1000
OBJECT FREQ a
PERSIST a
OBJECT FREQ a
SETRANGE a 1 q
OBJECT FREQ a
DEL a
SET a 3
OBJECT FREQ a
MGET a n
OBJECT FREQ a
COPY a c
OBJECT FREQ c
RENAME c b
OBJECT FREQ b
RPUSH l a b
RPUSH l c
OBJECT FREQ l
LRANGE l 0 -1
LLEN l
OBJECT FREQ l
HSET h a 1
HGET h a
OBJECT FREQ h
OBJECT FREQ a
DUMP a
RESTORE r 0 payload FREQ 77
OBJECT FREQ r
GET r
OBJECT FREQ r
RESTORE r 0 payload REPLACE FREQ 255
GET r
OBJECT FREQ r
RESTORE r 0 payload REPLACE FREQ 0
OBJECT FREQ r
RESTORE r 0 payload REPLACE IDLETIME 100
OBJECT FREQ r
RESTORE r 0 payload REPLACE
OBJECT FREQ r
CONFIG SET maxmemory-policy volatile-lfu
OBJECT FREQ r
CONFIG SET maxmemory-policy allkeys-lru
OBJECT FREQ r
SET i 1
OBJECT IDLETIME i
RESTORE i 0 payload REPLACE IDLETIME 1000
OBJECT IDLETIME i
RESTORE i 0 payload REPLACE FREQ 10
OBJECT IDLETIME i
RESTORE i 0 payload REPLACE IDLETIME 100000000
OBJECT IDLETIME i
GET i
OBJECT IDLETIME i
`) {
		words := strings.Fields(l)
		if len(words) == 0 {
			continue
		}
		for i := range words {
			if words[i] == "payload" {
				words[i] = dump
			}
		}
		want, got := theirs.Do(words...), ours.Do(words...)
		if words[0] == "DUMP" {
			dump = strings.SplitN(strings.TrimSuffix(want, "\r\n"), "\r\n", 2)[1]
		}
		if want != got && !nearly(words, want, got, time.Since(begun)) {
			t.Errorf("%s after %s: ours %q, theirs %q", strings.TrimSpace(l), before, got, want)
		}
		before = strings.TrimSpace(l)
	}
}

// nearly reports whether two idle times differ by at most the time since the servers started, rounded up to seconds.
func nearly(words []string, want, got string, passed time.Duration) bool {
	if words[0] != "OBJECT" || words[1] != "IDLETIME" {
		return false
	}
	apart := max(integerOf(got)-integerOf(want), integerOf(want)-integerOf(got))
	return time.Duration(apart-1)*time.Second <= passed
}

// TestOOMErrorMatchesRedis checks that the OOM error that these tests expect is the one that a full redis-server returns.
func TestOOMErrorMatchesRedis(t *testing.T) {
	t.Parallel()
	c := startRedis(t, "--maxmemory", "1", "--maxmemory-policy", "volatile-ttl").dial()
	c.Must("SET a 1", oom)
	c.Must("CONFIG SET maxmemory-policy noeviction", "+OK\r\n")
	c.Must("SET a 1", oom)
}

// TestDiskBound checks that with data on disk, an eviction policy keeps the files below maxdisk, and that noeviction
// refuses writes instead.
func TestDiskBound(t *testing.T) {
	long.Test(t, "writes until a disk's bound is reached, one value at a time")
	t.Parallel()
	ts := start(t, "maxmemory 32mb", "maxdisk 64mb", "maxmemory-policy allkeys-lru", "appendfsync everysec", "save \"\"", "log-segment-size 1mb")
	c := ts.dial()
	random := rand.New(rand.NewPCG(1, 1))
	value := make([]byte, 4000)
	set := func(i int) string {
		for j := range value {
			value[j] = byte(random.Uint32())
		}
		return c.Do("SET", fmt.Sprintf("k:%d", i), string(value))
	}
	n := 0
	for ; n%200 != 0 || infoOf(c, "evicted_keys") == 0; n++ {
		if reply := set(n); reply != "+OK\r\n" || n > 40_000 {
			t.Fatalf("SET %d, before the first eviction: %q", n, reply)
		}
	}
	servertest.Eventually(t, "the disk is within its bound", func() bool { return !ts.host.Node.DiskFull() && set(n) == "+OK\r\n" })
	c.Must("CONFIG SET maxmemory-policy noeviction", "+OK\r\n")
	gone := infoOf(c, "evicted_keys")
	for i := n + 1; ; i++ {
		if reply := set(i); reply == outOfDisk {
			break
		} else if reply != "+OK\r\n" || i > 40_000 {
			t.Fatalf("SET %d: %q", i, reply)
		}
	}
	if got := infoOf(c, "evicted_keys"); got > gone+eviction.MaxBatchKeys { // one eviction entry may have been in flight
		t.Errorf("noeviction: %d keys were evicted", got-gone)
	}
}

// integerOf returns the number in an integer reply.
func integerOf(reply string) int64 {
	n, _ := strconv.ParseInt(strings.Trim(reply, ":\r\n"), 10, 64) // 0 if it is another reply
	return n
}

// TestWorkersProceedWhenMemoryIsFull checks that with full memory, scripts can release locks and workers can read and acknowledge stream
// messages, while new data, groups and consumers are refused.
func TestWorkersProceedWhenMemoryIsFull(t *testing.T) {
	ts := start(t, small...)
	c := ts.dial()
	const release = "if redis.call('GET',KEYS[1]) == ARGV[1] then return redis.call('DEL',KEYS[1]) end return 0"
	c.Must("SET lock mine", "+OK\r\n")
	c.Must("XADD jobs 1-0 job a", servertest.Bulk("1-0"))
	c.Must("XGROUP CREATE jobs g 0", "+OK\r\n")
	for i := 0; c.Do("SET", fmt.Sprint("fill:", i), strings.Repeat("v", 100_000)) != oom; i++ {
	}
	if got := c.Do("EVAL", "return redis.call('SET', KEYS[1], ARGV[1])", "1", "k", "v"); !strings.HasPrefix(got, "-OOM command not allowed when used memory > 'maxmemory'.") {
		t.Error(got)
	}
	c.Must("MULTI", "+OK\r\n")
	if got := c.Do("EVAL", release, "1", "lock", "mine"); got != "+QUEUED\r\n" {
		t.Error(got)
	}
	c.Must("EXEC", "*1\r\n:1\r\n")
	c.Must("EXISTS lock k", ":0\r\n")
	for _, line := range []string{"XADD jobs * job b", "XGROUP CREATE jobs other 0", "XGROUP CREATECONSUMER jobs g idle"} {
		c.Must(line, oom)
	}
	c.Must("XREADGROUP GROUP g worker STREAMS jobs >", "*1\r\n*2\r\n$4\r\njobs\r\n*1\r\n*2\r\n$3\r\n1-0\r\n*2\r\n$3\r\njob\r\n$1\r\na\r\n")
	c.Must("XACK jobs g 1-0", ":1\r\n")
}

// Without any DB.CONFIG, a cache evicts neither a small database nor a queue, even if that is the largest and its workers have been away
// since a restart.
func TestCacheEvictsNoOtherDatabase(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	t.Parallel()
	directives := policy("allkeys-lru", "dir "+t.TempDir())
	ts := start(t, directives...)
	c := ts.dial()
	const sessions, jobs = 100, 4500
	c.Must("SELECT 1", "+OK\r\n")
	fill(c, "session", 0, sessions)
	c.Must("SELECT 2", "+OK\r\n")
	c.Must("RPUSH jobs first", ":1\r\n")
	c.Must("BRPOP jobs 0", arrayReply([]string{"jobs", "first"}))
	c.Must("BRPOP jobs 0.001", "*-1\r\n")
	awaitUnconfirmed(t, c, func(pops float64) bool { return pops == 0 })
	pushJobs(c, jobs)
	c.Must("SAVE", "+OK\r\n")
	ts.end(true)

	ts = start(t, directives...)
	c = ts.dial()
	servertest.Eventually(t, "all keys are loaded", func() bool { return ts.host.Node.Sole().Engine.Keys().AllWarm() })
	fill(c, "page", 0, 3*minSmallKeys)
	if infoOf(c, "evicted_keys") == 0 {
		t.Fatal("no key was evicted")
	}
	c.Must("SELECT 1", "+OK\r\n")
	c.Must("DBSIZE", fmt.Sprintf(":%d\r\n", sessions))
	c.Must("SELECT 2", "+OK\r\n")
	c.Must("DBSIZE", fmt.Sprintf(":%d\r\n", jobs))
}

// pushJobs creates n lists with one job of fillValue bytes each.
func pushJobs(c *servertest.Client, n int) {
	c.T.Helper()
	const script = "for i = 1, ARGV[1] do redis.call('RPUSH', '{jobs}' .. i, string.rep('j', ARGV[2])) end"
	if reply := c.Do("EVAL", script, "1", "{jobs}", strconv.Itoa(n), strconv.Itoa(fillValue)); reply != "$-1\r\n" {
		c.T.Fatalf("pushing jobs: %q", reply)
	}
}

// takeJob makes the client's database a queue.
func takeJob(c *servertest.Client) {
	c.T.Helper()
	c.Must("RPUSH jobs first", ":1\r\n")
	c.Must("BRPOP jobs 0", arrayReply([]string{"jobs", "first"}))
}

// A cache that shares its database with a queue loses its own keys, and neither the jobs nor the keys of a small database.
func TestQueueDoesNotShieldItsCache(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	t.Parallel()
	const sessions, jobs = 100, 1000
	for _, limit := range []string{"0", "4mb"} {
		ts := start(t, policy("allkeys-lru")...)
		c, other := ts.dial(), ts.dial()
		c.Must("DB.CONFIG 0 MAXBYTES "+limit, "+OK\r\n")
		other.Must("SELECT 1", "+OK\r\n")
		fill(other, "session", 0, sessions)
		takeJob(c)
		pushJobs(c, jobs)
		fill(c, "page", 0, 2*minSmallKeys)
		servertest.Eventually(t, "keys are evicted", func() bool { return infoOf(c, "evicted_keys") > minSmallKeys/2 })
		other.Must("DBSIZE", fmt.Sprintf(":%d\r\n", sessions))
		if got, want := c.Do("EVAL", "return #redis.call('KEYS', '{jobs}*')", "0"), fmt.Sprintf(":%d\r\n", jobs); got != want {
			t.Errorf("with MAXBYTES %s, %q jobs are left, want %q", limit, got, want)
		}
	}
}

// Jobs are evicted when nothing else is left, as the policy demands.
func TestJobsAreEvictedLast(t *testing.T) {
	t.Parallel()
	c := start(t, policy("allkeys-lru")...).dial()
	takeJob(c)
	fill(c, "page", 0, 100)
	job := strings.Repeat("j", 100*fillValue)
	for i := range 120 {
		if reply := c.Do("RPUSH", fmt.Sprint("queue:", i), job); reply != ":1\r\n" {
			t.Fatalf("push %d: %q", i, reply)
		}
	}
	if pages := countPresent(c, "page", 0, 100); pages > 0 {
		t.Errorf("%d pages are left, although jobs were evicted", pages)
	}
}

func TestWaitingForAJobMarksNoQueue(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c, keys := ts.dial(), ts.host.Node.Sole().Engine.Keys()
	c.Must("DB.CONFIG 1 REDELIVER no", "+OK\r\n")
	for db := range 2 {
		c.Must(fmt.Sprint("SELECT ", db), "+OK\r\n")
		c.Must("BRPOP jobs 0.001", "*-1\r\n")
		if keys.Queues().Has(db) {
			t.Errorf("database %d is a queue after a pop that has timed out", db)
		}
		takeJob(c)
		if !keys.Queues().Has(db) {
			t.Errorf("database %d is no queue after a pop", db)
		}
	}
}

func TestDatabaseStatsShowWhetherACacheIsLargeEnough(t *testing.T) {
	t.Parallel()
	ts := start(t, "appendfsync everysec")
	c := ts.dial()
	c.Must("DB.CONFIG 0 MAXBYTES 1mb POLICY allkeys-lru", "+OK\r\n")
	const keys = 1500
	fill(c, "page", 0, keys)
	servertest.Eventually(t, "the cache is within its limit", func() bool { return databaseStat(c, 0, "bytes") <= 1<<20 })
	if bytes := databaseStat(c, 0, "evicted_bytes"); bytes < keys*fillValue-1<<20 {
		t.Errorf("evicted_bytes is %d", bytes)
	}
	countPresent(c, "page", 0, keys)
	if info := c.Do("INFO", "dbstats"); !strings.Contains(info, "hit_rate=0.6") || !strings.Contains(info, "hit_rate_at_double=1.000") {
		t.Errorf("INFO dbstats returns %q, want a hit rate of two thirds, and of 1 at twice the limit", info)
	}
	ts.makeCold()
	c.Must("CONFIG RESETSTAT", "+OK\r\n")
	for i := range keys {
		c.Do([]string{"GET", "MGET"}[i%2], fmt.Sprint("page:", i))
	}
	if gained, misses := databaseStat(c, 0, "hits_gained_at_double"), databaseStat(c, 0, "misses"); gained != misses {
		t.Errorf("twice the limit would gain %d hits among %d misses of evicted keys on disk", gained, misses)
	}
}
