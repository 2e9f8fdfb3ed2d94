package session

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/servertest"
)

// TestLibrariesAreInAllShards: where slots decide, FUNCTION is about all shards that the node leads, whatever one of them lacks.
func TestLibrariesAreInAllShards(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	c := x.dial()
	const code = "#!lua name=lib\nredis.register_function('get', function(keys, args) return redis.call('MGET', keys[1], args[1]) end)"
	load := func(options ...string) string {
		return c.Do(append(append([]string{"FUNCTION", "LOAD"}, options...), code)...)
	}
	counts := func() (n [2]int) {
		for i, sh := range x.shards[:2] {
			n[i], _, _ = sh.Engine.Keys().Libraries().Counts()
		}
		return n
	}
	if got := load(); got != servertest.Bulk("lib") || counts() != [2]int{1, 1} {
		t.Fatal(got, counts())
	}
	for _, key := range []string{"a", "b"} { // of either shard
		if got := c.Do("FCALL", "get", "1", key, "{"+key+"}2"); got != "*2\r\n$-1\r\n$-1\r\n" {
			t.Error(got)
		}
	}
	if got := c.Do("FCALL", "get", "1", "b", "c"); !strings.HasPrefix(got, "-ERR Script attempted to access keys that do not hash to the same slot") {
		t.Error(got)
	}
	if err := x.shards[1].ProposeAndWait(t.Context(), only(t, "FUNCTION", "FLUSH")); err != nil {
		t.Fatal(err)
	}
	if got := load(); got != "-ERR Library 'lib' already exists\r\n" || counts() != [2]int{1, 1} {
		t.Error(got, counts())
	}
	if err := x.shards[0].ProposeAndWait(t.Context(), only(t, "FUNCTION", "FLUSH")); err != nil {
		t.Fatal(err)
	}
	c.Must("FUNCTION DELETE lib", "+OK\r\n")
	c.Must("FUNCTION DELETE lib", "-ERR Library not found\r\n")
	if got := load("REPLACE"); got != servertest.Bulk("lib") || counts() != [2]int{1, 1} {
		t.Error(got, counts())
	}
	c.Must("FUNCTION FLUSH", "+OK\r\n")
	if counts() != [2]int{} {
		t.Error(counts())
	}
}

// only is a batch of one write.
func only(t *testing.T, words ...string) *engine.Batch {
	t.Helper()
	var args [][]byte
	for _, w := range words {
		args = append(args, []byte(w))
	}
	b := &engine.Batch{Replies: SingleReply{&resp.Writer{}}}
	b.AddWrite(command.Lookup(args[0]), 0, args)
	return b
}
