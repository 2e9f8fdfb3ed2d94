package session

import (
	"testing"

	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/waiting"
)

// TestWatchLooksAtItsOwnKeys: a WATCH looks at the slots of the keys that it adds. If it looked at all that the client watches, a pipeline of
// thousands would take quadratic time.
func TestWatchLooksAtItsOwnKeys(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	const mine, other = "b", "a" // the first shard's, and the second's
	for before, dirty := range []bool{true, false} {
		s := &session{transactionState: transactionState{watcher: &node.Watcher{Shard: x.shards[0], Watcher: &waiting.Watcher{List: []*waiting.Watch{{Key: other}, {Key: mine}}}}}}
		w := &resp.Writer{}
		s.finishWatch(before, nil, w)
		if got, marked := string(w.Buf), s.watcher.Dirty.Load(); got != "+OK\r\n" || marked != dirty {
			t.Errorf("after %d keys: %q, and the client's transaction fails: %v", before, got, marked)
		}
	}
}
