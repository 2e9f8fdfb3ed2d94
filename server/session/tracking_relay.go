package session

import (
	"errors"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/replyio"
	"github.com/larder-db/larder/server/internal/observe/waits"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/uplink"
)

// Without cluster mode, a node forwards reads even if it has no replica, or one that is being copied or repaired. It then
// applies no recent changes, so while it has tracking clients, it subscribes to the names of all keys that change on the
// leader of each such shard. Changes that happen without a subscription are unknown, so clients flush their caches when it is
// lost, when it begins again, and regularly in between.

// changesCommand subscribes a node to the changed keys of the shard whose ID follows. After the reply OK, the leader sends the messages
// of tracking.Table.Receive.
const changesCommand = "LARDER.CHANGES"

const (
	// relayTimeout is how long CLIENT TRACKING waits for the subscription.
	relayTimeout = time.Second
	// relayRetryDelay is the delay before the same node is asked again, and the interval of flushes without a subscription.
	relayRetryDelay = time.Second
	// replicaSettleTime is how long the replica must have been behind before the relay starts, and current before it ends.
	replicaSettleTime = 2 * time.Second
)

// changeRelay holds a node's subscriptions. It belongs to the first loop.
type changeRelay struct {
	subscribed atomic.Bool  // all needed subscriptions are active; any goroutine may read it
	wantedAt   atomic.Int64 // Unix time at which CLIENT TRACKING last waited; any goroutine may set it

	shards    map[uint32]*shardChanges // empty while no client tracks keys
	flushedAt time.Time
}

// shardChanges is the subscription to the changed keys of one shard. It implements uplink.User.
type shardChanges struct {
	tracking    *Tracking
	shard       uint32
	active      bool      // the leader has confirmed the subscription
	needed      bool      // the local replica does not report recent changes
	confirmedAt time.Time // when the replica last agreed with needed
	link        *uplink.Uplink
	loop        *Loop  // of link
	node        string // dialed last
	dialedAt    time.Time
	partial     []byte // the beginning of a message
}

// forChangeRelay is the kind of wait of CLIENT TRACKING. Its state is the deadline.
var forChangeRelay = &waitKind{name: "relay", charged: waits.Leader, poll: func(s *session, deadline any, now time.Time) bool {
	return s.host.Tracking.relay.subscribed.Load() || now.After(deadline.(time.Time))
}}

// lacksReplica reports whether this node forwards commands to a shard whose changes it does not apply itself.
func (h *Host) lacksReplica() bool {
	return h.forwardsAll() && slices.ContainsFunc(h.Node.Routing.Load().OwnersOf(keyspace.AllDatabases()), func(o *node.Owner) bool { return o.Local == nil })
}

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
	s.block(forChangeRelay, now.Add(relayTimeout))
	return true
}

// pollChangeRelay starts, moves or ends the subscriptions. It is called on each tick, and on changes of leaders or of the routing.
func (l *Loop) pollChangeRelay() {
	if l.id != 0 {
		return
	}
	h, now := l.host, l.transport.Now()
	t, r := h.Tracking, h.Node.Routing.Load()
	relay, hasClients := &t.relay, t.table.HasLocalClients()
	var owners []*node.Owner
	if wanted := hasClients || now.Sub(time.Unix(relay.wantedAt.Load(), 0)) < 3*relayTimeout; wanted && h.forwardsAll() {
		owners = r.OwnersOf(keyspace.AllDatabases())
	}
	flush := false
	for id, x := range relay.shards {
		if !slices.ContainsFunc(owners, func(o *node.Owner) bool { return o.Shard == id }) {
			flush = flush || x.needed // the shard's last changes may not have arrived
			x.unsubscribe()
			delete(relay.shards, id)
		}
	}
	for _, o := range owners {
		x := relay.shards[o.Shard]
		if x == nil {
			if x = (&shardChanges{tracking: t, shard: o.Shard, confirmedAt: now}); relay.shards == nil {
				relay.shards = map[uint32]*shardChanges{}
			}
			relay.shards[o.Shard] = x
		}
		leader := h.Forwarding.Leader()
		if r.Sharded() {
			leader = o.LeaderID()
		}
		x.poll(l, o.Local, leader, now)
	}
	relay.updateSubscribed()
	if hasClients && h.forwardsAll() && (flush || !relay.subscribed.Load() && now.Sub(relay.flushedAt) >= relayRetryDelay) {
		relay.flushedAt = now
		t.table.InvalidateLocal()
	}
}

func (relay *changeRelay) updateSubscribed() {
	all := len(relay.shards) > 0
	for _, x := range relay.shards {
		all = all && (x.active || !x.needed)
	}
	relay.subscribed.Store(all)
}

// poll starts, moves or ends the subscription. sh is the local replica, or nil.
func (x *shardChanges) poll(l *Loop, sh *node.Shard, leader string, now time.Time) {
	needed := sh == nil || !sh.Group.IsCurrent() && leader != l.host.Forwarding.self
	if needed == x.needed || sh == nil || now.Sub(x.confirmedAt) >= replicaSettleTime {
		x.needed, x.confirmedAt = needed, now
	}
	if !x.needed || x.node != leader {
		x.unsubscribe()
	}
	if x.needed && x.link == nil && leader != "" && (leader != x.node || now.Sub(x.dialedAt) >= relayRetryDelay) {
		x.link, x.loop, x.node, x.dialedAt = l.uplinks.Open(leader, x), l, leader, now
	}
}

func (x *shardChanges) unsubscribe() {
	if x.link != nil {
		x.link.Close()
	}
	x.link, x.partial, x.active = nil, nil, false
}

// UplinkConnected implements uplink.User.
func (x *shardChanges) UplinkConnected() {
	x.link.Send(replyio.AppendCommand(nil, [][]byte{[]byte(changesCommand), strconv.AppendUint(nil, uint64(x.shard), 10)}...))
}

// UplinkLost implements uplink.User.
func (x *shardChanges) UplinkLost(error) {
	x.unsubscribe()
	x.loop.pollChangeRelay()
}

// UplinkReceived implements uplink.User.
func (x *shardChanges) UplinkReceived(b []byte, ends []int) {
	start := 0
	for _, end := range ends {
		message := b[start:end]
		if x.partial != nil {
			message, x.partial = append(x.partial, message...), nil
		}
		if start = end; !x.handleMessage(message) {
			x.UplinkLost(errors.New("unexpected message"))
			return
		}
	}
	x.partial = append(x.partial, b[start:]...)
	x.link.ResumeReading()
}

// handleMessage handles one message of the leader, and reports whether it is valid.
func (x *shardChanges) handleMessage(message []byte) bool {
	table := x.tracking.table
	if message[0] != '+' {
		return table.Receive(message)
	}
	if table.HasLocalClients() { // before subscribed is set, which releases new clients
		table.InvalidateLocal()
	}
	x.active = true
	x.tracking.relay.updateSubscribed()
	return true
}

// serveChanges runs changesCommand. The other node is a tracking client in BCAST mode.
func (s *session) serveChanges(args [][]byte, w *resp.Writer) {
	s.resp3, s.listener.Node = true, true
	shard, err := strconv.ParseUint(string(args[len(args)-1]), 10, 32)
	if err != nil {
		shard = 0
	}
	s.tracking.ServeNode(s.host.Tracking.table, subscriber{s}, uint32(shard))
	w.Simple(reply.OK)
}
