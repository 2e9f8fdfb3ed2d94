package session

import (
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/test/servertest"
)

// A leadership confirmation that arrives after the shard has closed must not serve reads from the shard's old state.
func TestReadConfirmationAfterShardClose(t *testing.T) {
	t.Parallel()
	ts := start(t)
	sh := servertest.OpenExtraShard(ts.t, ts.host.Node, 2)
	var ls *loopShard
	var b *batch
	onLoop := func(do func(l *Loop)) {
		done := make(chan struct{})
		l := ts.host.loops[0]
		l.transport.Post(func() { defer close(done); do(l) })
		<-done
	}
	onLoop(func(l *Loop) {
		ls = l.shardState(sh)
		b = ls.openBatch(0)
		b.commands.AddRead(command.Lookup([]byte("GET")), 0, [][]byte{[]byte("GET"), []byte("a")})
		b.pending = append(b.pending, pendingReply{call: call{session: l.discard, slot: noSlot, entry: l.host.expireEntry}})
		ls.open, ls.confirmingBatch = nil, b
	})
	servertest.CloseShard(ts.t, ts.host.Node, sh)
	onLoop(func(*Loop) {
		before := ls.inFlight
		ls.afterReadBatchConfirmed(b, sh.Group.Uptime(), nil)
		if b.owner != nil || ls.inFlight != before { // the batch must have been recycled immediately
			t.Error("the reads are being served from the closed shard")
		}
	})
}
