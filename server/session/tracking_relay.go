package session

import (
	"errors"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/tidwall/redcon"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/resp"
)

// Without cluster mode, a node forwards reads even if it has no replica, or one that is being copied or repaired. It then
// applies no recent changes, so while it has tracking clients, it subscribes to the names of all keys that change on the
// leader. Changes that happen without a subscription are unknown, so clients flush their caches when it is lost, when it
// begins again, and regularly in between.

// changesCommand subscribes a node to the changed keys. After the reply OK, the leader sends an array with the database and
// the name of each one, or a push that invalidates all keys.
const changesCommand = "LARDER.CHANGES"

const (
	// relayTimeout is how long CLIENT TRACKING waits for the subscription.
	relayTimeout = time.Second
	// relayRetryDelay is the delay before the same node is asked again, and the interval of flushes without a subscription.
	relayRetryDelay = time.Second
	// replicaSettleTime is how long the replica must have been behind before the relay starts, and current before it ends.
	replicaSettleTime = 2 * time.Second
)

// changeRelay is a node's subscription to the changed keys. It implements uplinkUser, and belongs to the first loop.
type changeRelay struct {
	subscribed atomic.Bool  // any goroutine may read it
	wantedAt   atomic.Int64 // Unix time at which CLIENT TRACKING last waited; any goroutine may set it

	tracking    *Tracking
	needed      bool      // the local replica does not report recent changes
	confirmedAt time.Time // when the replica last agreed with needed
	link        *uplink
	node        string // dialed last
	dialedAt    time.Time
	flushedAt   time.Time
	partial     []byte // the beginning of a message
}

// forChangeRelay is the kind of wait of CLIENT TRACKING. Its state is the deadline.
var forChangeRelay = &waitKind{name: "relay", poll: func(s *session, deadline any, now time.Time) bool {
	return s.host.Tracking.relay.subscribed.Load() || now.After(deadline.(time.Time))
}}

// lacksReplica reports whether this node forwards commands, and applies no changes itself.
func (h *Host) lacksReplica() bool { return h.Node.Routing.Load().Sole == nil && h.Forwarding != nil }

// awaitChangeRelay blocks a request that turns tracking on until the node is subscribed, and reports whether it did.
// Otherwise the first client would have to flush its cache right away.
func (s *session) awaitChangeRelay(r *request) bool {
	h := s.host
	if r.entry.Name != "client|tracking" || r.awaitedRelay || !resp.IsWord(r.args[2], "ON") || !h.lacksReplica() {
		return false
	}
	now, first := s.loop.transport.Now(), h.loops[0]
	if h.Tracking.relay.wantedAt.Store(now.Unix()); h.Tracking.relay.subscribed.Load() {
		return false
	}
	r.awaitedRelay = true
	first.transport.Post(first.pollChangeRelay)
	s.loop.endRead()
	s.block(forChangeRelay, now.Add(relayTimeout))
	return true
}

// pollChangeRelay starts, moves or ends the subscription. It is called on each tick and on leadership changes.
func (l *Loop) pollChangeRelay() {
	if l.id != 0 {
		return
	}
	h, now := l.host, l.transport.Now()
	x, hasClients := &h.Tracking.relay, h.Tracking.count.Load() > 0
	if wanted := hasClients || now.Sub(time.Unix(x.wantedAt.Load(), 0)) < 3*relayTimeout; !wanted || h.Forwarding == nil {
		x.needed, x.confirmedAt = false, now
	} else {
		x.observeReplica(h, now)
	}
	if !x.needed {
		x.unsubscribe()
		return
	}
	x.tracking = h.Tracking
	leader := h.Forwarding.Leader()
	if x.link != nil && x.node != leader {
		x.unsubscribe()
	}
	if x.link == nil && leader != "" && (leader != x.node || now.Sub(x.dialedAt) >= relayRetryDelay) {
		x.link, x.node, x.dialedAt = l.openUplink(leader, x), leader, now
	}
	if hasClients && !x.subscribed.Load() && now.Sub(x.flushedAt) >= relayRetryDelay {
		x.flushedAt = now
		h.Tracking.invalidateAll()
	}
}

// observeReplica updates needed.
func (x *changeRelay) observeReplica(h *Host, now time.Time) {
	sh, f := h.Node.Routing.Load().Sole, h.Forwarding
	needed := sh == nil || !sh.Group.IsCurrent() && f.Leader() != f.self
	if needed == x.needed || sh == nil || now.Sub(x.confirmedAt) >= replicaSettleTime {
		x.needed, x.confirmedAt = needed, now
	}
}

func (x *changeRelay) unsubscribe() {
	if x.link != nil {
		x.link.close()
	}
	x.link, x.partial = nil, nil
	x.subscribed.Store(false)
}

// uplinkConnected implements uplinkUser.
func (x *changeRelay) uplinkConnected() {
	x.link.send(appendCommand(nil, [][]byte{[]byte(changesCommand)}))
}

// uplinkLost implements uplinkUser. A leader of a release before 0.8.0 closes the uplink.
func (x *changeRelay) uplinkLost(error) {
	l := x.link.loop
	x.unsubscribe()
	l.pollChangeRelay()
}

// uplinkReceived implements uplinkUser.
func (x *changeRelay) uplinkReceived(b []byte, ends []int) {
	start := 0
	for _, end := range ends {
		message := b[start:end]
		if x.partial != nil {
			message, x.partial = append(x.partial, message...), nil
		}
		if start = end; !x.handleMessage(message) {
			x.uplinkLost(errors.New("unexpected message"))
			return
		}
	}
	x.partial = append(x.partial, b[start:]...)
	x.link.resumeReading()
}

// handleMessage handles one message of the leader, and reports whether it is valid.
func (x *changeRelay) handleMessage(message []byte) bool {
	switch message[0] {
	case '+':
		if x.tracking.count.Load() > 0 { // before subscribed is set, which releases new clients
			x.tracking.invalidateAll()
		}
		x.subscribed.Store(true)
	case '>':
		x.tracking.invalidateAll()
	case '*':
		_, m := redcon.ReadNextRESP(message)
		n, db := redcon.ReadNextRESP(m.Data)
		_, key := redcon.ReadNextRESP(m.Data[n:])
		if db.Type != redcon.Integer || key.Type != redcon.Bulk {
			return false
		}
		x.tracking.invalidateKey(int(db.Int()), key.Data, 0)
	default:
		return false
	}
	return true
}

// serveChanges runs changesCommand. The other node is a tracking client in BCAST mode.
func (s *session) serveChanges(w *resp.Writer) {
	s.origin.introduced, s.resp3, s.subscribed.Node = true, true, true
	Client{s}.Track(TrackingOptions{Broadcast: true})
	w.Simple(reply.OK)
}

// relayChange sends a changed key to the node that has subscribed with changesCommand.
func (s *session) relayChange(db int, key string) {
	head := append(strconv.AppendInt([]byte("*2\r\n:"), int64(db), 10), "\r\n"...)
	subscriber{s}.Deliver(head, redcon.AppendBulkString(nil, key))
}
