package session

import (
	"runtime"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/resp"
)

// A former leader returns to its checkpoint in order to undo a long script. A read that it has admitted before must be admitted again.
func TestStreamReadIsAdmittedAgainAfterARollback(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	c, other, sh := ts.dial(), ts.dial(), ts.host.Node.Sole()
	other.Must("XADD s 1-1 state stale", servertest.Bulk("1-1"))
	if err := sh.Group.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	other.Must("DEL s", ":1\r\n")

	pool, isReading := ts.host.Workers.NewPool(1), false
	pool.Acquire(nil)
	ts.onLoop(func() { ts.host.Workers.General = pool })
	c.Send(servertest.Line("XREAD BLOCK 0 STREAMS s 0"))
	servertest.Eventually(t, "the read waits for a worker", func() bool {
		onLoop(ts, func(s *session) { isReading = isReading || s.waits.kind == forStreamRead })
		return isReading
	})
	ts.onLoop(func() { // the loop sees the read's result only after the state has caught up
		if err := sh.Engine.Rollback(); err != nil {
			t.Error(err)
		}
		pool.Release()
		for !sh.Waiters.Any() && t.Context().Err() == nil {
			runtime.Gosched()
		}
		pool.Acquire(nil)
		pool.Release()
		del := [][]byte{[]byte("DEL"), []byte("s")}
		if err := ts.host.ProposeWrites(sh, 0, false, command.Lookup(del[0]), SingleReply{&resp.Writer{}}, del); err != nil {
			t.Error(err)
		}
	})
	other.Must("XADD s 2-1 state fresh", servertest.Bulk("2-1"))
	if got := c.Reply(); strings.Contains(got, "stale") || !strings.Contains(got, "fresh") {
		t.Errorf("got %q, want only the fresh entry", got)
	}
}
