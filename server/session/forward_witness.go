package session

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/tidwall/redcon"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/internal/forwarding/gather"
	"github.com/larder-db/larder/server/internal/forwarding/ledger"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/witness"
)

// ledgerRequest returns an encoded dispatch.LedgerCommand.
func ledgerRequest(action string, args ...[]byte) []byte {
	return appendCommand(nil, append([][]byte{[]byte(dispatch.LedgerCommand), []byte(action)}, args...))
}

// A witness that does not answer is given up after a timeout, which grows with each attempt from the first value to the second.
const (
	minWitnessTimeout = 100 * time.Millisecond
	maxWitnessTimeout = 3 * time.Second
)

// contradictionLifetime is how long calls wait after a witness has last contradicted their leader. It covers an attempt with an
// unresponsive witness.
const contradictionLifetime = 2 * maxWitnessTimeout

// remoteWitness connects the tracer of a node without a usable replica to a follower. It implements uplinkUser.
type remoteWitness struct {
	tracer *tracer
	link   *uplink     // nil between attempts, and once the ledger has ended
	id     uint64      // of the ledger
	input  resp.Writer // an incomplete reply

	hasCandidates  bool
	first          int // index of the candidate for the first attempt
	attempts       int
	timeouts       int // attempts that have got no answer
	dialedAt       time.Time
	contradictedAt time.Time // when a witness last followed another leader, or none
}

// isContradicted reports whether the tracer's leader has probably failed. A call without a ledger would have an unknown outcome.
func (w *remoteWitness) isContradicted(now time.Time) bool {
	return now.Sub(w.contradictedAt) < contradictionLifetime
}

// isAwaited reports whether calls wait for the witness to open the ledger.
func (w *remoteWitness) isAwaited(now time.Time) bool {
	return w.hasCandidates && (now.Sub(w.tracer.createdAt) < maxTraceDelay || w.isContradicted(now))
}

// candidates returns the other nodes that vote in the shard, except its leader.
func (w *remoteWitness) candidates() []cluster.NodeID {
	t := w.tracer
	v := t.loop.host.Node.Routing.Load().View
	if v == nil || v.Shard(t.shard) == nil {
		return nil
	}
	s := v.Shard(t.shard)
	return slices.DeleteFunc(slices.Clone(s.Replicas[:v.Document.VotersIn(s)]), func(id cluster.NodeID) bool {
		return string(id) == t.leader || string(id) == t.loop.host.Node.Member.ID.Node
	})
}

// dial asks the next candidate to open a ledger.
func (w *remoteWitness) dial() {
	l, nodes := w.tracer.loop, w.candidates()
	w.close()
	w.dialedAt, w.hasCandidates = l.transport.Now(), len(nodes) > 0
	if !w.hasCandidates {
		return
	}
	if w.attempts == 0 {
		w.first = rand.N(len(nodes))
		former := l.host.Forwarding.reports.find(l.host.Node.Routing.Load(), w.tracer.shard).former
		if string(nodes[w.first]) == former { // it has probably failed
			w.first++
		}
	}
	w.id = l.host.Node.Random() | 1
	w.link = l.openUplink(string(nodes[(w.first+w.attempts)%len(nodes)]), w)
	w.input.Spool = l.host.Spool
	w.attempts++
}

func (w *remoteWitness) close() {
	if w.link != nil {
		w.link.close()
	}
	w.link = nil
	w.input.Reset()
}

// tick confirms the replies that have arrived, or repeats the attempt to open the ledger.
func (w *remoteWitness) tick(now time.Time) {
	waited := func(steps int) bool {
		return now.Sub(w.dialedAt) >= min(minWitnessTimeout*time.Duration(steps), maxWitnessTimeout)
	}
	switch {
	case w.tracer.ledger != nil:
		w.flush()
	case w.link != nil:
		if waited(1 + w.timeouts) {
			w.timeouts++
			w.dial()
		}
	case w.isContradicted(now), waited(w.attempts): // in the first case, calls wait for the end of an election
		w.dial()
	}
}

// flush sends the changes of the mirror to the witness.
func (w *remoteWitness) flush() {
	if update := w.tracer.ledger.Update(); update != nil && w.link != nil {
		w.link.send(ledgerRequest(witness.ActionUpdate, update))
	}
}

func (w *remoteWitness) uplinkConnected() {
	t := w.tracer
	w.link.send(ledgerRequest(witness.ActionOpen, formatUint(uint64(t.shard)), formatUint(w.id), []byte(t.leader)))
}

func (w *remoteWitness) uplinkReceived(b []byte, ends []int) {
	link, start := w.link, 0
	for _, end := range ends {
		w.input.Raw(b[start:end])
		reply := w.input
		w.input, start = resp.Writer{Spool: reply.Spool}, end
		_ = reply.EndReply() // an error takes the place of the reply
		w.handleReply(reply.Output())
		reply.Reset()
		if w.link != link {
			return
		}
	}
	w.input.Raw(b[start:])
	link.resumeReading()
}

func (w *remoteWitness) handleReply(whole resp.Reply) {
	t := w.tracer
	if t.ledger != nil && gather.HasPrefix(whole, "$") && !gather.HasPrefix(whole, "$-") {
		size, _ := gather.ParseHeader(whole.Prefix(gather.MaxHeaderLine))
		end := whole.Len() - len("\r\n")
		w.close()
		t.ledger.CloseWith(whole.Slice(end-size, end))
		t.noteState()
		return
	}
	reply := whole.Bytes // all others are short
	_, value := redcon.ReadNextRESP(reply)
	switch {
	case t.ledger == nil && value.Type == redcon.Integer:
		t.ledger = t.loop.host.Node.Internal().Ledgers().NewMirror(w.id, uint64(gather.Integer(reply)))
		t.loop.pollUpstreams()
	case t.ledger == nil && value.Type == redcon.Array && value.Count == 2:
		n, term := redcon.ReadNextRESP(value.Data)
		_, leader := redcon.ReadNextRESP(value.Data[n:])
		w.uplinkLost(nil)
		if t.loop.host.noteOtherLeader(t.shard, t.leader, string(leader.Data), uint64(gather.Integer(term.Raw))) {
			w.contradictedAt = t.loop.transport.Now()
			t.loop.pollUpstreams()
		}
	default:
		w.uplinkLost(nil)
	}
}

func (w *remoteWitness) uplinkLost(error) {
	w.close()
	switch t := w.tracer; {
	case t.ledger != nil:
		t.ledger.Lose()
		t.noteState()
	case w.attempts < len(w.candidates()):
		w.dial()
	}
}

// serveLedgers connects the node's ledgers to the spool, the hub and the scheduler.
func (h *Host) serveLedgers() {
	n := h.Node.Internal()
	n.Ledgers().Serve(ledger.Host{Spool: h.Spool, Hub: h.Messages.Once(), NewReadStep: n.NewWitnessStep})
}
