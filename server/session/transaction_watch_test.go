package session

import (
	"testing"

	"github.com/larder-db/larder/server/internal/waiting"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// WATCH checks only the slots of the keys that it adds. If it checked all watched keys, a pipeline of thousands would take quadratic time.
func TestWatchChecksOnlyNewKeys(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	const local, other = "b", "a" // in the first and the second shard
	for before, dirty := range []bool{true, false} {
		r := watchRequest{before: before, watcher: &node.Watcher{Shard: x.shards[0], Watcher: &waiting.Watcher{List: []*waiting.Watch{{Key: other}, {Key: local}}}}}
		w := &resp.Writer{}
		r.finish(x.host.Log, w)
		if got, marked := string(w.Buf), r.watcher.Dirty.Load(); got != "+OK\r\n" || marked != dirty {
			t.Errorf("with %d earlier keys: got %q and dirty = %v, want OK and %v", before, got, marked, dirty)
		}
	}
}
