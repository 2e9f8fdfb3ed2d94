package session

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// In cluster mode, a script runs on the shard of its keys, and cannot access the keys of other shards.
func TestScriptsAreConfinedToTheirShard(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	c := x.dial()
	const local, other = "b", "a" // in the first and the second shard
	if got := c.Do("EVAL", "return redis.call('SET', KEYS[1], ARGV[1])", "1", local, "v"); got != "+OK\r\n" {
		t.Errorf("SET in a script returned %q, want OK", got)
	}
	if got := c.Do("EVAL", "return redis.call('GET', ARGV[1])", "1", local, local); got != "$1\r\nv\r\n" {
		t.Errorf("GET in a script returned %q, want v", got)
	}
	for _, call := range []string{"redis.call('GET', ARGV[1])", "redis.call('SET', ARGV[1], 'v')"} {
		got := c.Do("EVAL", "return "+call, "1", local, other)
		if !strings.HasPrefix(got, "-ERR Script attempted to access a non local key in a cluster node") {
			t.Errorf("%s on another shard's key returned %q, want an error", call, got)
		}
	}
	c.Must("EXISTS "+other, ":0\r\n")
	if got := c.Do("EVAL", "return 1", "2", local, other); !strings.HasPrefix(got, "-CROSSSLOT") {
		t.Errorf("EVAL with keys of two slots returned %q, want CROSSSLOT", got)
	}
	for _, call := range []string{"'SELECT', 1", "'MOVE', 'b', 1", "'SWAPDB', 0, 1", "'SORT', 'b', 'GET', 'x'"} {
		if got := c.Do("EVAL", "return redis.call("+call+")", "0"); !strings.Contains(strings.ToLower(got), "cluster mode") {
			t.Errorf("redis.call(%s) returned %q, want an error about cluster mode", call, got)
		}
	}
	if got := c.Do("EVAL", "return 1", "0"); got != ":1\r\n" {
		t.Errorf("EVAL without keys returned %q, want 1", got)
	}
}

// Reads get a worker regardless of how many endless scripts are running.
func TestLongScriptsDoNotStarveReads(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	w := ts.host.Workers
	ts.onLoop(func() { w.General = w.NewPool(1) })
	endless := []*servertest.Client{ts.dial(), ts.dial()}
	for _, c := range endless {
		c.Send(servertest.Encode("EVAL_RO", "while true do end", "0"))
	}
	servertest.Eventually(t, "a script has a worker", func() bool { return w.General.Busy()+w.LongScripts.Busy() > 0 })
	ts.dial().Must("KEYS *", "*0\r\n")
	servertest.Eventually(t, "both scripts are killed", func() bool { return ts.host.Running.Kill(false) == 0 })
	for _, c := range endless {
		if got := c.Reply(); !strings.Contains(got, "Script killed") {
			t.Errorf("got %q, want a Script killed error", got)
		}
	}
}
