package session

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/resp"
)

// In cluster mode, FUNCTION applies to all shards that the node leads, even if their libraries differ.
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
		t.Fatalf("FUNCTION LOAD returned %q with library counts %v, want lib and [1 1]", got, counts())
	}
	for _, key := range []string{"a", "b"} { // one key of each shard
		if got := c.Do("FCALL", "get", "1", key, "{"+key+"}2"); got != "*2\r\n$-1\r\n$-1\r\n" {
			t.Errorf("FCALL on %s returned %q, want two nulls", key, got)
		}
	}
	if got := c.Do("FCALL", "get", "1", "b", "c"); !strings.HasPrefix(got, "-ERR Script attempted to access keys that do not hash to the same slot") {
		t.Errorf("FCALL across slots returned %q, want a cross-slot error", got)
	}
	if err := x.shards[1].ProposeAndWait(t.Context(), only(t, "FUNCTION", "FLUSH")); err != nil {
		t.Fatal(err)
	}
	if got := load(); got != "-ERR Library 'lib' already exists\r\n" || counts() != [2]int{1, 1} {
		t.Errorf("FUNCTION LOAD returned %q with library counts %v, want an error and [1 1]", got, counts())
	}
	if err := x.shards[0].ProposeAndWait(t.Context(), only(t, "FUNCTION", "FLUSH")); err != nil {
		t.Fatal(err)
	}
	c.Must("FUNCTION DELETE lib", "+OK\r\n")
	c.Must("FUNCTION DELETE lib", "-ERR Library not found\r\n")
	if got := load("REPLACE"); got != servertest.Bulk("lib") || counts() != [2]int{1, 1} {
		t.Errorf("FUNCTION LOAD REPLACE returned %q with library counts %v, want lib and [1 1]", got, counts())
	}
	c.Must("FUNCTION FLUSH", "+OK\r\n")
	if counts() != [2]int{} {
		t.Errorf("library counts after FUNCTION FLUSH are %v, want [0 0]", counts())
	}
}

// only returns a batch with a single write.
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
