package server

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// infoNumber returns a numeric field of INFO.
func infoNumber(t *testing.T, c *servertest.Client, section, name string) float64 {
	t.Helper()
	text := infoFields(c.Do("INFO", section))[name]
	n, err := strconv.ParseFloat(text, 64)
	if err != nil {
		t.Fatalf("INFO %s: %s is %q", section, name, text)
	}
	return n
}

// TestInfoCountsBytes checks that INFO's network, read, error and command totals grow by exactly a client's traffic, and that CONFIG
// RESETSTAT clears them.
func TestInfoCountsBytes(t *testing.T) {
	t.Parallel()
	c := start(t, "io-threads 2").dial()
	before := c.Do("INFO", "stats")
	sent := servertest.Pipeline("SET a 1\nGET a\nNOSUCH")
	c.Send(sent)
	replies := c.Reply() + c.Reply() + c.Reply()
	after := c.Do("INFO", "stats")
	a, b := infoFields(before), infoFields(after)
	for name, want := range map[string]int{
		"total_net_input_bytes":  len(sent) + len(servertest.Encode("INFO", "stats")),
		"total_net_output_bytes": len(replies) + len(before),
		"total_reads_processed":  2, "total_error_replies": 1, "total_commands_processed": 3,
	} {
		was, err := strconv.Atoi(a[name])
		if err != nil {
			t.Fatal(err)
		}
		if is, err := strconv.Atoi(b[name]); err != nil || is-was != want {
			t.Errorf("%s went from %s to %s, want %d more", name, a[name], b[name], want)
		}
	}
	servertest.Eventually(t, "the rates are reported", func() bool {
		f := infoFields(c.Do("INFO", "stats"))
		return f["instantaneous_input_kbps"] != "0.00" && f["instantaneous_output_kbps"] != "0.00" &&
			f["instantaneous_eventloop_cycles_per_sec"] != "0" && f["eventloop_duration_sum"] != "0"
	})
	c.Must("CONFIG RESETSTAT", "+OK\r\n")
	if n := infoNumber(t, c, "stats", "total_net_input_bytes"); n > 100 {
		t.Errorf("%v input bytes after RESETSTAT", n)
	}
}

// TestInfoReportsClientStates checks that INFO reflects blocked and subscribed clients, a partly received command, failed logins and the
// clients' memory.
func TestInfoReportsClientStates(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 2", "requirepass secret")
	login := func() *servertest.Client {
		c := ts.dial()
		c.Must("AUTH secret", "+OK\r\n")
		return c
	}
	c, half, waits, a, b := login(), login(), login(), login(), login()
	if c.Do("AUTH", "wrong") == "+OK\r\n" || c.Do("AUTH", "nobody", "secret") == "+OK\r\n" {
		t.Error("a wrong password was accepted")
	}
	half.Send("*2\r\n$3\r\nGET\r\n$1000\r\n" + strings.Repeat("x", 700))
	waits.Send(servertest.Line("WAIT 1 0"))
	for _, s := range []*servertest.Client{a, b} {
		s.Do("SUBSCRIBE", "+switch-master")
	}
	b.Do("PSUBSCRIBE", "+*")
	servertest.Eventually(t, "one client is blocked, and one has sent half a command", func() bool {
		f := infoFields(c.Do("INFO", "clients"))
		buffer, err := strconv.Atoi(f["client_recent_max_input_buffer"])
		return err == nil && buffer >= 700 && f["blocked_clients"] == "1" && f["clients_in_timeout_table"] == "0"
	})
	f := infoFields(c.Do("INFO"))
	for name, want := range map[string]string{
		"acl_access_denied_auth": "2", "errorstat_WRONGPASS": "count=2", "pubsub_channels": "1", "pubsub_patterns": "1",
	} {
		if f[name] != want {
			t.Errorf("%s is %q, want %q", name, f[name], want)
		}
	}
	if n := infoNumber(t, c, "memory", "used_memory_startup"); n <= 0 {
		t.Errorf("used_memory_startup is %v", n)
	}
	if n := infoNumber(t, c, "memory", "mem_clients_normal"); n < 5*500 {
		t.Errorf("five clients use only %v bytes", n)
	}
}

// TestInfoReportsAverageTTLAndFreedKeys checks that INFO reports the average TTL of a database, and counts the keys that FLUSHALL frees.
func TestInfoReportsAverageTTLAndFreedKeys(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	c.Must("SET none 1", "+OK\r\n")
	for i := 1; i <= 9; i++ {
		c.Must(fmt.Sprintf("SET k%d 1 EX %d000", i, i), "+OK\r\n")
	}
	ttl := regexp.MustCompile(`db0:keys=10,expires=9,avg_ttl=(\d+)`)
	servertest.Eventually(t, "avg_ttl is the average of all TTLs", func() bool {
		found := ttl.FindStringSubmatch(c.Do("INFO", "keyspace"))
		if found == nil {
			return false
		}
		n, err := strconv.Atoi(found[1])
		return err == nil && n > 4_000_000 && n <= 5_000_000
	})
	c.Must("FLUSHALL", "+OK\r\n")
	servertest.Eventually(t, "ten keys are freed", func() bool {
		return infoNumber(t, c, "memory", "lazyfreed_objects") == 10 && infoNumber(t, c, "memory", "lazyfree_pending_objects") == 0
	})
}

// TestInfoReportsReplicationTraffic checks that every node of a cluster reports replication bytes, cluster connections and the
// replicated keys in INFO.
func TestInfoReportsReplicationTraffic(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	t.Parallel()
	list := startThree(t)
	if got := follow(t, list, "SET a 1 EX 1000"); got != "+OK\r\n" {
		t.Fatal(got)
	}
	for i, ts := range list {
		c := ts.dial()
		servertest.Eventually(t, fmt.Sprintf("node %d reports replication", i), func() bool {
			f := infoFields(c.Do("INFO", "everything"))
			return f["total_net_repl_input_bytes"] > "0" && f["total_net_repl_output_bytes"] > "0" && f["cluster_connections"] > "0" &&
				strings.HasPrefix(f["db0"], "keys=") && !strings.Contains(f["db0"], "avg_ttl=0,")
		})
	}
}

// TestInfoReportsLostLeader checks that a follower reports its master link as down, and for how long, after both other
// nodes have stopped.
func TestInfoReportsLostLeader(t *testing.T) {
	long.Test(t, "waits until a leader is missed")
	t.Parallel()
	list := startThree(t)
	if got := follow(t, list, "SET a 1"); got != "+OK\r\n" {
		t.Fatal(got)
	}
	i := -1
	servertest.Eventually(t, "a follower's master link is up", func() bool {
		i = slices.IndexFunc(list, func(ts *testServer) bool {
			f := infoFields(ts.dial().Do("INFO", "replication"))
			return f["master_link_status"] == "up" && f["master_last_io_seconds_ago"] == "0"
		})
		return i >= 0
	})
	c := list[i].dial()
	for j, ts := range list {
		if j != i {
			ts.end(false)
		}
	}
	servertest.Eventually(t, "the link is reported as down", func() bool {
		f := infoFields(c.Do("INFO", "replication"))
		n, err := strconv.Atoi(f["master_link_down_since_seconds"])
		return err == nil && n > 0 && f["master_link_status"] == "down" && f["master_last_io_seconds_ago"] == "-1"
	})
}

// TestLatencyStats checks that INFO latencystats shows the configured percentiles per command, and nothing if latency-tracking is off.
func TestLatencyStats(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	c.Must("SET a 1", "+OK\r\n")
	shown := func() string {
		return infoFields(c.Do("INFO", "latencystats"))["latency_percentiles_usec_set"]
	}
	if got := shown(); !regexp.MustCompile(`^p50=\d+\.\d{3},p99=\d+\.\d{3},p99.9=\d+\.\d{3}$`).MatchString(got) {
		t.Errorf("by default %q", got)
	}
	c.Do("CONFIG", "SET", "latency-tracking-info-percentiles", "100 12.50")
	if got := shown(); !regexp.MustCompile(`^p100=[\d.]+,p12.5=[\d.]+$`).MatchString(got) {
		t.Errorf("of two percentiles %q", got)
	}
	c.Must("CONFIG SET latency-tracking no", "+OK\r\n")
	if got := c.Do("INFO", "latencystats"); got != servertest.Bulk("# Latencystats\r\n") {
		t.Errorf("without latency-tracking %q", got)
	}
}

// TestKeyspaceHitsMatchRedis checks that many commands change keyspace_hits and keyspace_misses as in redis-server: alone, pipelined
// after a write, and in a transaction.
func TestKeyspaceHitsMatchRedis(t *testing.T) {
	t.Parallel()
	reads := strings.Fields(`GET,s GET,none STRLEN,s STRLEN,none GETRANGE,s,0,1 GETRANGE,none,0,1 MGET,s,none,s2 MGET,none,none2 EXISTS,s,none
		TYPE,s TYPE,none TTL,s TTL,none HGET,h,f HGET,h,no HGET,none,f HGETALL,h HGETALL,none HMGET,h,f,no HEXISTS,h,no HLEN,none
		LRANGE,l,0,-1 LRANGE,l,5,6 LRANGE,none,0,-1 LINDEX,l,7 LLEN,none SMEMBERS,t SMEMBERS,none SISMEMBER,t,no SISMEMBER,none,a SCARD,t
		ZRANGE,z,0,-1 ZRANGE,none,0,-1 ZSCORE,z,no ZSCORE,none,a ZCARD,z BITCOUNT,s BITCOUNT,none GETBIT,s,900 GETBIT,none,1
		GETEX,s GETEX,none GETDEL,none GETSET,s,v GET,h SET,s,v INCR,n HSET,h,f,v SADD,t,a LPUSH,l,a DUMP,none OBJECT,ENCODING,s
		SINTER,t,none SUNION,t,none LCS,s,none SORT,l,ALPHA SORT,none
		MEMORY,USAGE,s MEMORY,USAGE,none OBJECT,IDLETIME,s OBJECT,IDLETIME,none OBJECT,FREQ,s OBJECT,FREQ,none OBJECT,REFCOUNT,s`)
	a, b := startRedis(t).dial(), start(t, "io-threads 1").dial()
	counted := func(c *servertest.Client) (n [2]float64) {
		return [2]float64{infoNumber(t, c, "stats", "keyspace_hits"), infoNumber(t, c, "stats", "keyspace_misses")}
	}
	for _, c := range []*servertest.Client{a, b} {
		for _, l := range []string{"SET s v", "SET s2 v", "HSET h f v", "RPUSH l a", "SADD t a", "ZADD z 1 a"} {
			c.Do(strings.Fields(l)...)
		}
	}
	for _, read := range reads {
		args := strings.Split(read, ",")
		more := func(c *servertest.Client, how string) [2]float64 {
			before := counted(c)
			switch how {
			case "alone":
				c.Do(args...)
			case "after a write":
				c.Send(servertest.Encode("SET", "other", "v") + servertest.Encode(args...))
				c.Reply()
				c.Reply()
			case "in a transaction":
				c.Send(servertest.Encode("MULTI") + servertest.Encode("SET", "other", "v") + servertest.Encode(args...) + servertest.Encode("EXEC"))
				for range 4 {
					c.Reply()
				}
			}
			after := counted(c)
			return [2]float64{after[0] - before[0], after[1] - before[1]}
		}
		for _, how := range []string{"alone", "after a write", "in a transaction"} {
			if theirs, ours := more(a, how), more(b, how); theirs != ours {
				t.Errorf("%s, %s: hits and misses are %v, in Redis %v", read, how, ours, theirs)
			}
		}
	}
}

// TestErrorCodesInInfo checks that an error code that a script invents is sanitized in INFO errorstats, as in redis-server, so that it
// cannot add lines or fields.
func TestErrorCodesInInfo(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	for _, text := range []string{`A:B#C text`, `A_B_C text`, `X\nlarder_disk_full:1 z`, `\255A text`} {
		c.Do("EVAL", "return redis.error_reply('"+text+"')", "0")
	}
	const want = "# Errorstats\r\nerrorstat_A_B_C:count=1\r\nerrorstat_A_B_C:count=1\r\nerrorstat_X:count=1\r\nerrorstat_\xffA:count=1\r\n"
	if got := c.Do("INFO", "errorstats"); !strings.Contains(got, want) {
		t.Errorf("%q", got)
	}
}

func TestDatasetExcludesSpilledEntries(t *testing.T) {
	ts := start(t, "maxmemory 16mb")
	c := ts.dial()
	c.Do("SET", "value", strings.Repeat("v", 1<<20))
	// The copies stay spilled until the checkpoint that they cause has ended.
	c.Do("EVAL", "for i = 1, 64 do redis.call('COPY', 'value', i) end", "0")
	if dataset := infoNumber(t, c, "memory", "used_memory_dataset"); dataset > 32<<20 {
		t.Errorf("used_memory_dataset is %v, want at most twice maxmemory", dataset)
	}
}
