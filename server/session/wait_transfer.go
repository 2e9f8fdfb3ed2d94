package session

import (
	"context"
	"time"

	"github.com/larder-db/larder/server/internal/observe/waits"
	"github.com/larder-db/larder/server/node"
)

// With one shard and without cluster mode, a call that is in a batch is not forwarded, and fails if the leader changes before the
// batch is proposed. During a leadership transfer, commands therefore wait before they are routed, and the transfer waits
// for the existing batches. The commands then run here if the transfer has failed, and are otherwise forwarded.

var forTransfer = &waitKind{name: "transfer", charged: waits.Leader, poll: func(s *session, _ any, _ time.Time) bool { return !s.host.Node.HoldsCommands() }}

// AwaitBatches waits until no loop has calls for the shard in a batch or a lane, or ctx ends. The node calls it after it has
// begun to hold commands.
func (d nodeSessions) AwaitBatches(ctx context.Context, sh *node.Shard) error {
	return d[0].host.awaitLoops(ctx, func(l *Loop) bool {
		ls := l.findShardState(sh)
		return ls == nil || (ls.open == nil || len(ls.open.pending) == 0) && ls.inFlight == 0 && ls.confirmingBatch == nil && len(ls.lane.queue) == 0
	})
}

// linkPollPeriod is how long a session polls for a link to the leader every few milliseconds. It covers a leadership
// transfer, and an election that waits for the leases of a dead leader. Later, the polls of each tick suffice.
const linkPollPeriod = 500 * time.Millisecond

// linkPoll is a polled condition that lets an upstream with unsent calls find the next leader without delay.
type linkPoll struct {
	upstream *upstream
	active   bool
	until    time.Time // zero until calls have waited since the last link connected
}

// start begins the polling for u, unless it is active or linkPollPeriod is over.
func (p *linkPoll) start(u *upstream, now time.Time) {
	if p.until.IsZero() {
		p.until = now.Add(linkPollPeriod)
	}
	if !p.active && now.Before(p.until) {
		p.upstream, p.active = u, true
		u.session.loop.poller.Add(p.poll)
	}
}

// restart allows another linkPollPeriod, because a link has connected.
func (p *linkPoll) restart() { p.until = time.Time{} }

func (p *linkPoll) poll(now time.Time) (done bool) {
	u := p.upstream
	if p.active = u.isOpen() && u.HasUnsent() && now.Before(p.until); p.active {
		u.poll()
	}
	return !p.active
}
