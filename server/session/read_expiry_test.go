package session

import (
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// The replies to the internal commands that delete expired keys before a read are discarded.
func TestExpiryRepliesAreDiscarded(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	ts.host.Node.ExpireOff.Store(true)
	c := ts.dial()
	for range 5 {
		c.Must("SET k v PX 1", "+OK\r\n")
		servertest.Eventually(t, "the key has expired", func() bool { return c.Do("GET", "k") == "$-1\r\n" })
	}
	ts.onLoop(func() {
		if n := ts.host.loops[0].discard; n.replies.Bytes() > 0 || n.replies.Finished() > 0 {
			t.Errorf("%d bytes are buffered and %d replies were counted, want 0 and 0", n.replies.Bytes(), n.replies.Finished())
		}
	})
}
