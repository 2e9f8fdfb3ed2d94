package server

import (
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// digestSteps changes strings, TTLs and databases in the ways that a reload could get wrong.
var digestSteps = []string{
	"SET a 1\nSET b hello\nSET empty ",
	"SELECT 3\nSET c 70000\nSELECT 15\nSET d x\nPEXPIREAT d 99999999999999",
	"SELECT 0\nDEL a\nAPPEND b more\nSETBIT bits 100 1",
	"PEXPIREAT b 99999999999999\nSET e 1 PXAT 99999999999999\nPERSIST e",
	"SWAPDB 0 3\nSET f 1\nSELECT 15\nDEL d",
	"SELECT 3\nFLUSHDB\nSET a again",
	"SELECT 0\nRENAME c g\nMOVE g 7\nCOPY f h",
	"FLUSHALL",
	"SET last 1\nSELECT 9\nSET last 2",
}

// TestDigestMatchesRedisAndSurvivesReload checks that DEBUG DIGEST equals redis-server's after each of digestSteps, and is unchanged by
// DEBUG RELOAD and DEBUG LOADAOF.
func TestDigestMatchesRedisAndSurvivesReload(t *testing.T) {
	t.Parallel()
	theirs := startRedis(t, "--enable-debug-command", "yes").dial()
	ours := start(t, "enable-debug-command yes").dial()
	for i, step := range digestSteps {
		for l := range strings.Lines(step) {
			words := strings.Split(strings.TrimSuffix(l, "\n"), " ")
			if want, got := theirs.Do(words...), ours.Do(words...); want != got {
				t.Fatalf("%q: ours %q, theirs %q", words, got, want)
			}
		}
		want := theirs.Do("DEBUG", "DIGEST")
		for _, after := range []string{"PING", "DEBUG LOADAOF", "DEBUG RELOAD", "DEBUG RELOAD NOSAVE", "DEBUG LOADAOF"} {
			if i%2 == 1 && after == "DEBUG RELOAD" {
				continue // so that the next step's LOADAOF replays more than one step
			}
			ours.Do(strings.Fields(after)...)
			if got := ours.Do("DEBUG", "DIGEST"); got != want {
				t.Fatalf("step %d, after %s: ours %q, theirs %q", i, after, got, want)
			}
		}
		values := []string{"DEBUG", "DIGEST-VALUE", "a", "b", "last", "none"}
		if want, got := theirs.Do(values...), ours.Do(values...); want != got {
			t.Fatalf("step %d: values: ours %q, theirs %q", i, got, want)
		}
	}
}

// TestShardDigests checks that DEBUG LARDER-DIGESTS of a single shard reports the same digest as DEBUG DIGEST.
func TestShardDigests(t *testing.T) {
	t.Parallel()
	c := start(t, "enable-debug-command yes").dial()
	c.Do("SET", "a", "1")
	digest := c.Do("DEBUG", "DIGEST")
	if got, want := c.Do("DEBUG", "LARDER-DIGESTS"), "*2\r\n:1\r\n"+digest; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

// TestPopulateMatchesRedis checks that DEBUG POPULATE creates the same data as in redis-server, in one batch or several, without
// overwriting existing keys.
func TestPopulateMatchesRedis(t *testing.T) {
	t.Parallel()
	theirs := startRedis(t, "--enable-debug-command", "yes").dial()
	ours := start(t, "enable-debug-command yes").dial()
	for _, l := range []string{
		"DEBUG POPULATE 0", "SET key:7 mine", "DEBUG POPULATE 10", "DEBUG POPULATE 2500", "SELECT 2",
		"DEBUG POPULATE 1001 p 3", "DEBUG POPULATE 30 big 100000", "DEBUG POPULATE 5 q 0",
	} {
		words := strings.Fields(l)
		if want, got := theirs.Do(words...), ours.Do(words...); want != got {
			t.Fatalf("%s: ours %q, theirs %q", l, got, want)
		}
		if want, got := theirs.Do("DEBUG", "DIGEST"), ours.Do("DEBUG", "DIGEST"); want != got {
			t.Fatalf("%s: digest ours %q, theirs %q", l, got, want)
		}
	}
	if got := ours.Do("DEBUG", "POPULATE", "3", "huge", "600000000"); !strings.HasPrefix(got, "-ERR string exceeds") {
		t.Errorf("values that are too long: %.100q", got)
	}
}

// TestDebugSleepBlocksOnlyItsConnection checks that DEBUG SLEEP delays neither other clients of the same event loop nor the shutdown.
func TestDebugSleepBlocksOnlyItsConnection(t *testing.T) {
	t.Parallel()
	ts := start(t, "enable-debug-command yes", "io-threads 1")
	sleeper, other := ts.dial(), ts.dial()
	sleeper.Send(servertest.Line("DEBUG SLEEP 1000000"))
	for range 100 {
		other.Must("SET a 1", "+OK\r\n")
	}
	ts.end(false) // must not wait for the sleep
	sleeper.WantEnd()
}

// TestReloadUnderLoad checks that DEBUG RELOAD and DEBUG LOADAOF lose no concurrent write.
func TestReloadUnderLoad(t *testing.T) {
	t.Parallel()
	ts := start(t, "enable-debug-command yes")
	const writers = 4
	writes := long.Or(300, 50)
	done := make(chan bool, writers)
	for range writers {
		c := ts.dial()
		go func() {
			for range writes {
				if _, err := c.Write([]byte(servertest.Line("INCR n"))); err != nil {
					break
				}
				if head, err := c.In.ReadString('\n'); err != nil || head[0] != ':' {
					t.Errorf("INCR: %q, %v", head, err)
					break
				}
			}
			done <- true
		}()
	}
	c := ts.dial()
	for left, i := writers, 0; left > 0; i++ {
		select {
		case <-done:
			left--
		default:
			c.Must([]string{"DEBUG RELOAD", "DEBUG LOADAOF"}[i%2], "+OK\r\n")
		}
	}
	c.Must("GET n", servertest.Bulk(strconv.Itoa(writers*writes)))
}

// TestEncodingThresholdsApplyToExistingKeys checks that OBJECT ENCODING and DEBUG OBJECT follow the configured thresholds, also for keys
// that existed before a CONFIG SET.
func TestEncodingThresholdsApplyToExistingKeys(t *testing.T) {
	t.Parallel()
	c := start(t, "enable-debug-command yes", "hash-max-ziplist-entries 1").dial()
	c.Do("HSET", "h", "a", "1", "b", "2")
	c.Do("SADD", "s", "1", "2")
	c.Do("ZADD", "z", "1", "a", "2", "b")
	wantEncoding := func(key, want string) {
		t.Helper()
		if got := c.Do("OBJECT", "ENCODING", key); !strings.Contains(got, want) {
			t.Errorf("%s is %q, want %s", key, got, want)
		}
		if got := c.Do("DEBUG", "OBJECT", key); !strings.Contains(got, "encoding:"+want+" ") {
			t.Errorf("%s: %q, want %s", key, got, want)
		}
	}
	wantEncoding("h", "hashtable")
	wantEncoding("s", "intset")
	wantEncoding("z", "listpack")
	c.Do("CONFIG", "SET", "hash-max-listpack-entries", "2", "set-max-intset-entries", "1", "zset-max-listpack-value", "0")
	wantEncoding("h", "listpack")
	wantEncoding("s", "listpack")
	wantEncoding("z", "skiplist")
}

// TestPopulateSurvivesShardMove checks that DEBUG POPULATE still succeeds if one of the node's shards moves away while it runs.
func TestPopulateSurvivesShardMove(t *testing.T) {
	t.Parallel()
	ts := startSplit(t)
	gone := ts.host.Node.Routing.Load().Owners[2].Local
	c := ts.dial()
	c.Send(servertest.Line("DEBUG POPULATE 100000"))
	servertest.Eventually(t, "DEBUG POPULATE has started", func() bool { return gone.Engine.AppliedIndex() > 4 })
	ts.lend(gone, "there:2")
	servertest.CloseShard(ts.t, ts.host.Node, gone)
	c.Want("+OK\r\n")
}
