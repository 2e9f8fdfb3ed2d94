package witness

import (
	"slices"
	"strconv"
	"time"

	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/internal/replyio"
	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/internal/forwarding/ledger"
	"github.com/larder-db/larder/server/internal/limits/spool"
	"github.com/larder-db/larder/server/session/internal/uplink"
)

const (
	// maxTraceDelay is how long calls wait for a witness on another node. After that, they are sent without a ledger,
	// unless a witness has contradicted their leader.
	maxTraceDelay = 300 * time.Millisecond
	// traceIdleTimeout is how long a ledger without streams stays open.
	traceIdleTimeout = time.Minute
	// endRetryInterval is the time between requests for the end of a ledger.
	endRetryInterval = 200 * time.Millisecond
)

// Link is an uplink.Uplink.
type Link interface {
	Send(b []byte)
	ResumeReading()
	Close()
}

// Cluster is the view that one event loop has of its node and of the others.
type Cluster interface {
	Loop
	Now() time.Time
	Dial(node string, user uplink.User) Link
	// Leader returns the node that leads a shard, or "".
	Leader(shard uint32) string
	// Voters returns the other nodes that vote in a shard, and a node that is reported to have ceased to lead it, or "".
	Voters(shard uint32) (nodes []string, formerLeader string)
	// ReportLeader passes on that a witness follows leader, which may be "", instead of former. It reports whether the witness knows
	// at least as much as this node.
	ReportLeader(shard uint32, former, leader string, term uint64) (credible bool)
}

// Tracers has the ledgers in which one event loop traces its calls. The caller sets the exported fields.
type Tracers struct {
	Cluster Cluster
	Ledgers *ledger.Node
	Spool   *spool.Pool
	Random  func() uint64
	// Changed is called when a ledger opens or ends, or calls need no longer wait for one.
	Changed func()

	all     []*tracer
	current map[uint32]*tracer // by shard: the element of all for new calls; may be nil
}

// tracer owns one ledger.
type tracer struct {
	owner  *Tracers
	shard  uint32
	leader string // the node to which the calls go

	ledger  *ledger.Ledger // nil until a witness has opened it
	state   ledger.State   // of ledger, as far as the loop knows
	replica Replica        // the witness if it is local, or nil
	remote  *remoteWitness // set exactly if replica is nil

	streams   int // those that have not left; never negative
	createdAt time.Time
	usedAt    time.Time // when it last had a stream

	endRequestedAt time.Time // zero unless the ledger must end
	endRequest     Link      // nil unless a request is in flight
}

// StreamFor implements dispatch.Host.LedgerFor for the calls of a client to the leader of a shard.
func (x *Tracers) StreamFor(shard uint32, leader string, current dispatch.Ledger, client Client) (next dispatch.Ledger, wait bool) {
	t := x.tracerFor(shard, leader)
	switch s := StreamOf(current); {
	case s != nil && s.tracer == t:
		return current, false
	case t.ledger == nil:
		return nil, t.delaysCalls()
	}
	stream := t.ledger.NewStream()
	stream.Owner = client
	t.streams++
	return &Stream{stream, t, t.resets()}, false
}

// HasGivenUp reports whether calls to a shard are sent without a ledger, because no witness has opened one in time.
func (x *Tracers) HasGivenUp(shard uint32) bool {
	t := x.current[shard]
	return t != nil && t.ledger == nil && !t.delaysCalls()
}

// tracerFor returns the tracer for new calls to a shard's leader.
func (x *Tracers) tracerFor(shard uint32, leader string) *tracer {
	t := x.current[shard]
	if t != nil && t.leader == leader && (t.replica == nil || t.replica.CanFollow() && t.replica.Term() == t.ledger.Term) {
		return t
	}
	if x.current == nil {
		x.current = map[uint32]*tracer{}
	}
	t = x.newTracer(shard, leader)
	x.current[shard], x.all = t, append(x.all, t)
	if !t.openLocally() {
		t.remote = &remoteWitness{tracer: t}
		t.remote.dial()
	}
	return t
}

func (x *Tracers) newTracer(shard uint32, leader string) *tracer {
	now := x.Cluster.Now()
	return &tracer{owner: x, shard: shard, leader: leader, createdAt: now, usedAt: now}
}

// preferLocalWitnesses replaces the current tracers whose witness is remote, where this node's replica can take over. One that is
// still behind may install a snapshot, which would lose its ledger.
func (x *Tracers) preferLocalWitnesses() {
	for _, t := range x.all {
		if t.remote == nil || !t.isCurrent() {
			continue
		}
		if r := x.Cluster.Replica(t.shard); r == nil || !r.IsCurrent() {
			continue
		}
		if local := x.newTracer(t.shard, t.leader); local.openLocally() {
			x.current[t.shard], x.all = local, append(x.all, local)
		}
	}
}

// Tick continues the work of the tracers, and releases those that are no longer used.
func (x *Tracers) Tick() {
	x.preferLocalWitnesses()
	now := x.Cluster.Now()
	x.all = slices.DeleteFunc(x.all, func(t *tracer) bool {
		if t.streams > 0 {
			t.usedAt = now
		} else if !t.isCurrent() || now.Sub(t.usedAt) > traceIdleTimeout {
			t.release()
			return true
		}
		if t.remote != nil {
			t.remote.tick(now)
		}
		if t.state == ledger.Open && !t.endRequestedAt.IsZero() && t.endRequest == nil && now.Sub(t.endRequestedAt) >= endRetryInterval {
			t.sendEndRequest()
		}
		return false
	})
}

// openLocally opens the ledger at this node's replica, and reports whether that can be the witness.
func (t *tracer) openLocally() bool {
	c := t.owner.Cluster
	r := c.Replica(t.shard)
	if t.ledger = open(c, r, t.owner.Random()|1, t.leader, t.noteState); t.ledger == nil {
		return false
	}
	t.replica = r
	answer := t.answerEarly
	t.ledger.NotifyReplies(func() { c.Post(answer) })
	return true
}

// resets returns Replica.Resets of a local witness, or else 0.
func (t *tracer) resets() uint64 {
	if t.replica == nil {
		return 0
	}
	return t.replica.Resets()
}

// answerEarly answers the calls that a local witness has just applied.
func (t *tracer) answerEarly() {
	for _, stream := range t.ledger.TakeAnswered() {
		if client, ok := stream.Owner.(Client); ok {
			client.Witnessed()
		}
	}
}

// isCurrent reports whether new calls use the tracer.
func (t *tracer) isCurrent() bool { return t.owner.current[t.shard] == t }

// retire makes new calls use another tracer.
func (t *tracer) retire() {
	if t.isCurrent() {
		delete(t.owner.current, t.shard)
	}
}

// delaysCalls reports whether calls wait for the ledger to open.
func (t *tracer) delaysCalls() bool {
	return t.ledger == nil && t.remote.isAwaited(t.owner.Cluster.Now())
}

// noteState lets the clients settle their calls after the ledger has closed or is lost.
func (t *tracer) noteState() {
	t.state = t.ledger.State()
	t.retire()
	t.owner.Changed()
}

func (t *tracer) sendEndRequest() {
	c := t.owner.Cluster
	t.cancelEndRequest()
	t.endRequestedAt = c.Now()
	if leader := c.Leader(t.shard); leader != "" {
		t.endRequest = c.Dial(leader, endRequest{t})
	}
}

func (t *tracer) cancelEndRequest() {
	if t.endRequest != nil {
		t.endRequest.Close()
		t.endRequest = nil
	}
}

// endRequest implements uplink.User for the request that ends a ledger. Only the log shows whether it has succeeded.
type endRequest struct{ *tracer }

func (t endRequest) UplinkConnected() {
	t.endRequest.Send(request(actionEnd, formatUint(uint64(t.shard)), formatUint(t.ledger.ID)))
}

func (t endRequest) UplinkReceived([]byte, []int) { t.cancelEndRequest() }

func (t endRequest) UplinkLost(error) { t.cancelEndRequest() }

// request returns an encoded dispatch.LedgerCommand.
func request(action string, args ...[]byte) []byte {
	return replyio.AppendCommand(nil, append([][]byte{[]byte(dispatch.LedgerCommand), []byte(action)}, args...)...)
}

func formatUint(n uint64) []byte { return strconv.AppendUint(nil, n, 10) }

func (t *tracer) release() {
	invariants.Check(t.streams == 0, "witness: a ledger is released before its streams")
	t.retire()
	t.cancelEndRequest()
	if t.remote != nil {
		t.remote.close()
	}
	if t.ledger != nil {
		t.ledger.Release()
	}
}
