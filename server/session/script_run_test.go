package session

import (
	"runtime"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/server/servertest"
)

// TestScriptsKeepToTheirShard: where slots decide, a script runs at the shard of its keys and reaches no other one's, and it waits for a
// slot on the move as any command does.
func TestScriptsKeepToTheirShard(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	c := x.dial()
	const mine, other = "b", "a" // the first shard's, and the second's
	if got := c.Do("EVAL", "return redis.call('SET', KEYS[1], ARGV[1])", "1", mine, "v"); got != "+OK\r\n" {
		t.Error(got)
	}
	if got := c.Do("EVAL", "return redis.call('GET', ARGV[1])", "1", mine, mine); got != "$1\r\nv\r\n" {
		t.Error(got)
	}
	for _, call := range []string{"redis.call('GET', ARGV[1])", "redis.call('SET', ARGV[1], 'v')"} {
		got := c.Do("EVAL", "return "+call, "1", mine, other)
		if !strings.HasPrefix(got, "-ERR Script attempted to access a non local key in a cluster node") {
			t.Errorf("a script reaches another shard's key by %s: %s", call, got)
		}
	}
	c.Must("EXISTS "+other, ":0\r\n")
	if got := c.Do("EVAL", "return 1", "2", mine, other); !strings.HasPrefix(got, "-CROSSSLOT") {
		t.Error(got)
	}
	for _, call := range []string{"'SELECT', 1", "'MOVE', 'b', 1", "'SWAPDB', 0, 1", "'SORT', 'b', 'GET', 'x'"} {
		if got := c.Do("EVAL", "return redis.call("+call+")", "0"); !strings.Contains(strings.ToLower(got), "cluster mode") {
			t.Errorf("redis.call(%s): %s", call, got)
		}
	}
	if got := c.Do("EVAL", "return 1", "0"); got != ":1\r\n" {
		t.Error(got)
	}
}

// TestTinyScriptsAreBounded: what is kept stays below the limit however short the scripts are.
func TestTinyScriptsAreBounded(t *testing.T) {
	long.Test(t, "fills the whole cache of scripts")
	var x Scripts
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	first := script.ProgramOf([]byte("return 0"))
	x.Load(first)
	for i := range maxScriptCacheBytes / cachedScriptOverhead {
		x.Load(script.ProgramOf([]byte("return -" + strconv.Itoa(i))))
	}
	runtime.GC()
	runtime.ReadMemStats(&after)
	if took := after.HeapAlloc - before.HeapAlloc; took > 2*maxScriptCacheBytes { // with the compiled ones
		t.Errorf("scripts take %d bytes", took)
	}
	count, bytes := x.Figures()
	if count >= maxScriptCacheBytes/cachedScriptOverhead || bytes > maxScriptCacheBytes || x.Knows([]byte(first.Hash)) {
		t.Errorf("%d scripts of %d bytes, and the first one is still there", count, bytes)
	}
}

// TestLongScriptsLeaveWorkersToReads: reads find a worker however many scripts do not end.
func TestLongScriptsLeaveWorkersToReads(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	w := ts.host.Workers
	ts.onLoop(func() { w.general = make(chan struct{}, 1) })
	endless := []*servertest.Client{ts.dial(), ts.dial()}
	for _, c := range endless {
		c.Send(servertest.Encode("EVAL_RO", "while true do end", "0"))
	}
	servertest.Eventually(t, "a script has a worker", func() bool { return len(w.general)+len(w.longScripts) > 0 })
	ts.dial().Must("KEYS *", "*0\r\n")
	servertest.Eventually(t, "both scripts are killed", func() bool { return ts.host.Running.Kill(false) == 0 })
	for _, c := range endless {
		if got := c.Reply(); !strings.Contains(got, "Script killed") {
			t.Error(got)
		}
	}
}
