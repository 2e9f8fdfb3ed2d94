package server

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// wantDrainable checks the commands of a worker at a limit that replies with refusal. The list jobs has at least six jobs.
func wantDrainable(t *testing.T, c *servertest.Client, refusal string) {
	t.Helper()
	c.Must("LPUSH jobs more", refusal)
	for _, line := range []string{
		"LMOVE jobs active RIGHT LEFT", "BLMOVE jobs active RIGHT LEFT 1", "BRPOPLPUSH jobs active 1", "XGROUP CREATE events workers 0 MKSTREAM", "FEED.CREATE changes PREFIX none",
		"EVAL redis.call('RPOPLPUSH','jobs','active');redis.call('SET','lock','mine','PX',900000) 0", "EVAL redis.call('SET','lock','mine','PX',900000) 0",
		"MULTI", "RPOPLPUSH jobs active", "LMOVEM jobs active LEFT LEFT", "EXEC",
	} {
		if got := c.Do(strings.Fields(line)...); got[0] == '-' {
			t.Errorf("%s: %s", line, got)
		}
	}
	c.Must("LLEN active", ":6\r\n")
	c.Must("MULTI", "+OK\r\n")
	c.Must("RPOPLPUSH jobs active", "+QUEUED\r\n")
	c.Must("LPUSH jobs more", refusal)
	c.Must("DISCARD", "+OK\r\n")
}

// TestFullDatabaseCanBeDrainedButNotGrownWithoutBound checks that a full database without eviction rejects new data but lets workers
// move jobs between queues, and that scripts cannot use this exception to grow it indefinitely.
func TestFullDatabaseCanBeDrainedButNotGrownWithoutBound(t *testing.T) {
	t.Parallel()
	c, job := start(t).dial(), strings.Repeat("j", 1000)
	c.Must("DB.CONFIG 0 MAXBYTES 64kb POLICY noeviction", "+OK\r\n")
	c.Must("RPUSH jobs"+strings.Repeat(" "+job, 100), ":100\r\n")
	servertest.Eventually(t, "the database is full", func() bool { return databaseStat(c, 0, "full") == 1 })
	wantDrainable(t, c, "-"+command.DatabaseFull(0)+"\r\n")

	const growing = "redis.call('RPOPLPUSH', 'jobs', 'jobs') return redis.call('LPUSH', 'jobs', ARGV[1])"
	for i := 0; !strings.HasPrefix(c.Do("EVAL", growing, "0", job), "-OOM"); i++ {
		if i == 150 {
			t.Fatalf("a script keeps adding data: %s", c.Do("INFO", "dbstats"))
		}
	}
	c.Must("LTRIM jobs 0 99", "+OK\r\n")
	c.Must("RPOPLPUSH jobs active", fmt.Sprintf("$1000\r\n%s\r\n", job))

	// A queue that has grown without a limit can be drained under a new one.
	c.Must("DB.CONFIG 0 MAXBYTES 0", "+OK\r\n")
	c.Do(strings.Fields("RPUSH jobs" + strings.Repeat(" "+job, 500))...)
	c.Must("DB.CONFIG 0 MAXBYTES 64kb", "+OK\r\n")
	servertest.Eventually(t, "the database is full again", func() bool { return databaseStat(c, 0, "full") == 1 })
	c.Must("RPOPLPUSH jobs active", fmt.Sprintf("$1000\r\n%s\r\n", job))
}

// TestRestartDoesNotRenewTheRoomForDraining lets a script double a full database, and checks that it stays refused.
func TestRestartDoesNotRenewTheRoomForDraining(t *testing.T) {
	t.Parallel()
	const growing = "redis.call('RPOPLPUSH', 'jobs', 'jobs') return redis.call('LPUSH', 'jobs', ARGV[1])"
	dir, job := t.TempDir(), strings.Repeat("j", 1000)
	for run := range 3 {
		ts := startIn(t, dir)
		c := ts.dial()
		if run == 0 {
			c.Must("DB.CONFIG 0 MAXBYTES 64kb POLICY noeviction", "+OK\r\n")
			c.Must("RPUSH jobs"+strings.Repeat(" "+job, 100), ":100\r\n")
		}
		servertest.Eventually(t, "the database is full", func() bool { return databaseStat(c, 0, "full") == 1 })
		added := 0
		for added < 150 && !strings.HasPrefix(c.Do("EVAL", growing, "0", job), "-OOM") {
			added++
		}
		if (added > 5) != (run == 0) {
			t.Fatalf("after %d restarts, the script added %d jobs", run, added)
		}
		c.Must("DB.CONFIG 1 MAXBYTES "+fmt.Sprint(run+1, "mb"), "+OK\r\n") // returns after a poll of the limits
		if run == 2 {
			c.Must("LTRIM jobs 0 99", "+OK\r\n")
			c.Must("RPOPLPUSH jobs active", fmt.Sprintf("$1000\r\n%s\r\n", job))
		}
		ts.end(run == 0)
	}
}

// TestFailoverDoesNotRenewTheRoomForDraining lets a script double a full database, and checks that the next leader refuses it.
func TestFailoverDoesNotRenewTheRoomForDraining(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	t.Parallel()
	for name, firstWrite := range map[string]string{
		"with pops":    "redis.call('RPOPLPUSH', 'jobs', 'active')",
		"without pops": "redis.call('XGROUP', 'CREATECONSUMER', 'events', 'workers', redis.call('LLEN', 'jobs'))",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			testFailoverWhileDraining(t, firstWrite+" return redis.call('LPUSH', 'jobs', ARGV[1])")
		})
	}
}

func testFailoverWhileDraining(t *testing.T, growing string) {
	list, job := startThree(t, "cluster-enabled no"), strings.Repeat("j", 1000)
	old := list[leaderIndex(t, list)]
	c := old.dial()
	c.Must("XGROUP CREATE events workers 0 MKSTREAM", "+OK\r\n")
	c.Must("DB.CONFIG 0 MAXBYTES 64kb POLICY noeviction", "+OK\r\n")
	c.Must("RPUSH jobs"+strings.Repeat(" "+job, 100), ":100\r\n")
	for i, ts := range list {
		admin := ts.dial()
		servertest.Eventually(t, "the database is full", func() bool { return databaseStat(admin, 0, "full") == 1 })
		admin.Must("DB.CONFIG 1 MAXBYTES "+fmt.Sprint(i+1, "mb"), "+OK\r\n") // returns after a poll of the limits
	}
	grow := func() (added int) {
		for added < 150 && strings.HasPrefix(c.Do("EVAL", growing, "0", job), ":") {
			added++
		}
		return added
	}
	if added := grow(); added < 50 || added == 150 {
		t.Fatalf("the script added %d jobs, want about 100", added)
	}
	for i, ts := range list {
		servertest.Eventually(t, "the replica has the leader's start", func() bool {
			index, _ := ts.host.Node.Sole().Engine.Keys().DrainStart(0)
			return index > 0
		})
		ts.dial().Must("DB.CONFIG 2 MAXBYTES "+fmt.Sprint(i+1, "mb"), "+OK\r\n")
	}
	c.Must("FAILOVER", "+OK\r\n")
	servertest.Eventually(t, "the leader has changed", func() bool { return list[leaderIndex(t, list)] != old })
	servertest.Eventually(t, "the new leader answers", func() bool { return strings.HasPrefix(c.Do("LLEN", "jobs"), ":") })
	if added := grow(); added > 5 {
		t.Errorf("after the failover, the script added %d jobs", added)
	}
}

// TestFullDatabaseRenewsLocksAndRunsFunctionsThatMoveData checks that a full database lets holders renew locks and lets functions move
// list elements, but rejects new locks and new elements.
func TestFullDatabaseRenewsLocksAndRunsFunctionsThatMoveData(t *testing.T) {
	t.Parallel()
	c, full := start(t).dial(), "-"+command.DatabaseFull(0)
	c.Must("DB.CONFIG 0 MAXBYTES 64kb POLICY noeviction", "+OK\r\n")
	c.Do("FUNCTION", "LOAD", "#!lua name=queue\nredis.register_function('call', function(_, args) return redis.call(unpack(args)) end)")
	token, _, _ := strings.Cut(c.Do("CACHE.LOCK", "lock", "mine", "900000"), "\r\n:900000")
	c.Must("RPUSH jobs"+strings.Repeat(" "+strings.Repeat("j", 1000), 100), ":100\r\n")
	servertest.Eventually(t, "the database is full", func() bool { return databaseStat(c, 0, "full") == 1 })
	for _, step := range [][2]string{
		{"CACHE.LOCK lock mine 800000", token + "\r\n:800000"},
		{"CACHE.LOCK lock mine 700000 WAIT 10", token + "\r\n:700000"},
		{"FCALL call 0 CACHE.LOCK lock mine 600000", token + "\r\n:600000"},
		{"CACHE.LOCK other mine 900000", full},
		{"FCALL call 0 CACHE.LOCK other mine 900000", full},
		{"FCALL call 0 RPOPLPUSH jobs active", "$1000"},
		{"FCALL call 0 LPUSH jobs more", full},
	} {
		if got := c.Do(strings.Fields(step[0])...); !strings.HasPrefix(got, step[1]) {
			t.Errorf("%s: got %.100q, want %q", step[0], got, step[1])
		}
	}
	c.Send(servertest.Pipeline("MULTI\nCACHE.LOCK lock mine 500000\nEXEC"))
	wantInOrder(c, "+OK\r\n", "+QUEUED\r\n")
	if got := c.Reply(); !strings.HasPrefix(got, "*1\r\n"+token+"\r\n:500000") {
		t.Errorf("a renewal in a transaction: got %q", got)
	}
}

// TestFullCacheKeepsLocks checks that eviction at a database's limit or at maxmemory never removes a lock.
func TestFullCacheKeepsLocks(t *testing.T) {
	t.Parallel()
	for _, directives := range [][]string{{"db-config 0 maxbytes 256kb policy volatile-ttl"}, {"overflow no", "maxmemory 2mb", "maxmemory-policy allkeys-lfu"}} {
		c := start(t, directives...).dial()
		for i := range 20 {
			c.Do("CACHE.LOCK", fmt.Sprint("lock:", i), "first", "900000")
		}
		pages := long.Shrink(2000, 250)
		for i := range pages {
			c.Do("SET", fmt.Sprint("page:", i), strings.Repeat("v", 2_000_000/pages), "EX", "3600")
		}
		servertest.Eventually(t, "keys are evicted", func() bool { return databaseStat(c, 0, "evicted_keys") > 0 })
		for i := range 20 {
			c.Must(fmt.Sprint("GET lock:", i), "$5\r\nfirst\r\n")
		}
	}
}

// fillQueue fills database 0 with the list jobs.
func fillQueue(t *testing.T, c *servertest.Client) {
	t.Helper()
	c.Must("DB.CONFIG 0 MAXBYTES 64kb POLICY noeviction", "+OK\r\n")
	c.Must("RPUSH jobs"+strings.Repeat(" "+strings.Repeat("j", 1000), 100), ":100\r\n")
	servertest.Eventually(t, "the database is full", func() bool { return databaseStat(c, 0, "full") == 1 })
}

// wantHeadroomToEnd checks that a client which may write to a full database cannot grow it without bound.
func wantHeadroomToEnd(t *testing.T, c *servertest.Client) {
	t.Helper()
	for i := 0; !strings.HasPrefix(c.Do("SET", fmt.Sprint("result:", i), strings.Repeat("r", 1000)), "-OOM"); i++ {
		if i == 150 {
			t.Fatal("the database keeps growing")
		}
	}
}

// TestFullQueueAdmitsBookkeepingOnceAJobIsTaken uses separate connections for the pop and for the other writes, as Celery and RQ do.
func TestFullQueueAdmitsBookkeepingOnceAJobIsTaken(t *testing.T) {
	t.Parallel()
	ts, full := start(t), "-"+command.DatabaseFull(0)+"\r\n"
	c, popper := ts.dial(), ts.dial()
	fillQueue(t, c)
	popper.Must("BRPOP empty 0.001", "*-1\r\n")
	c.Must("HSET unacked tag job", full)
	popper.Do("BRPOP", "jobs", "0")
	c.Send(servertest.Pipeline("MULTI\nZADD unacked_index 1 tag\nHSET unacked tag job\nEXEC"))
	wantInOrder(c, "+OK\r\n", "+QUEUED\r\n", "+QUEUED\r\n", "*2\r\n:1\r\n:1\r\n")
	c.Must("LPUSH jobs more", full)
	c.Send(servertest.Pipeline("MULTI\nHSET job:7 status queued\nRPUSH jobs 7\nEXEC"))
	wantInOrder(c, "+OK\r\n", "+QUEUED\r\n", full, "-EXECABORT Transaction discarded because of previous errors.\r\n")
	wantHeadroomToEnd(t, c)
}

// TestWorkerUserHasTheHeadroom checks all kinds of writes before the first pop, directly and through another node.
func TestWorkerUserHasTheHeadroom(t *testing.T) {
	t.Parallel()
	leader, follower := startPair(t)
	producer := leader.dial()
	fillQueue(t, producer)
	var worker *servertest.Client
	for _, ts := range []*testServer{leader, follower} {
		worker = ts.dial()
		worker.Must("ACL SETUSER jobs on nopass ~* +@all worker", "+OK\r\n")
		worker.Must("AUTH jobs any", "+OK\r\n")
		for _, line := range []string{"HSET worker:1 state idle", "LPUSH jobs retried", "EVAL return(redis.call('SET','stalled','1')) 0", "MULTI", "SADD workers 1", "EXEC"} {
			if got := worker.Do(strings.Fields(line)...); strings.Contains(got, "-") {
				t.Errorf("%s: %s", line, got)
			}
		}
	}
	producer.Must("SET other 1", "-"+command.DatabaseFull(0)+"\r\n")
	worker.Must("ACL SETUSER jobs noworker", "+OK\r\n")
	worker.Must("SET other 1", "-"+command.DatabaseFull(0)+"\r\n")
	worker.Must("ACL SETUSER jobs worker", "+OK\r\n")
	wantHeadroomToEnd(t, worker)
}
