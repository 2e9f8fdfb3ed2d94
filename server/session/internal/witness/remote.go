package witness

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/tidwall/redcon"

	"github.com/larder-db/larder/server/internal/forwarding/gather"
	"github.com/larder-db/larder/server/resp"
)

// A witness that does not answer is given up after a timeout, which grows with each attempt from the first value to the second.
const (
	minWitnessTimeout = 100 * time.Millisecond
	maxWitnessTimeout = 3 * time.Second
)

// contradictionLifetime is how long calls wait after a witness has last contradicted their leader. It covers an attempt with an
// unresponsive witness.
const contradictionLifetime = 2 * maxWitnessTimeout

// remoteWitness connects the tracer of a node without a usable replica to a follower. It implements uplink.User.
type remoteWitness struct {
	tracer *tracer
	link   Link        // nil between attempts, and once the ledger has ended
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

// candidates returns the other nodes that vote in the shard, except its leader, and one that has probably failed, or "".
func (w *remoteWitness) candidates() (nodes []string, suspect string) {
	nodes, suspect = w.tracer.owner.Cluster.Voters(w.tracer.shard)
	return slices.DeleteFunc(nodes, func(id string) bool { return id == w.tracer.leader }), suspect
}

// dial asks the next candidate to open a ledger.
func (w *remoteWitness) dial() {
	x := w.tracer.owner
	nodes, suspect := w.candidates()
	w.close()
	w.dialedAt, w.hasCandidates = x.Cluster.Now(), len(nodes) > 0
	if !w.hasCandidates {
		return
	}
	if w.attempts == 0 {
		w.first = rand.N(len(nodes))
		if nodes[w.first] == suspect {
			w.first++
		}
	}
	w.id = x.Random() | 1
	w.link = x.Cluster.Dial(nodes[(w.first+w.attempts)%len(nodes)], w)
	w.input.Spool = x.Spool
	w.attempts++
}

func (w *remoteWitness) close() {
	if w.link != nil {
		w.link.Close()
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
		w.link.Send(request(actionUpdate, update))
	}
}

func (w *remoteWitness) UplinkConnected() {
	t := w.tracer
	w.link.Send(request(ActionOpen, formatUint(uint64(t.shard)), formatUint(w.id), []byte(t.leader)))
}

func (w *remoteWitness) UplinkReceived(b []byte, ends []int) {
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
	link.ResumeReading()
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
		t.ledger = t.owner.Ledgers.NewMirror(w.id, uint64(gather.Integer(reply)))
		t.owner.Changed()
	case t.ledger == nil && value.Type == redcon.Array && value.Count == 2:
		n, term := redcon.ReadNextRESP(value.Data)
		_, leader := redcon.ReadNextRESP(value.Data[n:])
		w.UplinkLost(nil)
		if t.owner.Cluster.ReportLeader(t.shard, t.leader, string(leader.Data), uint64(gather.Integer(term.Raw))) {
			w.contradictedAt = t.owner.Cluster.Now()
			t.owner.Changed()
		}
	default:
		w.UplinkLost(nil)
	}
}

func (w *remoteWitness) UplinkLost(error) {
	w.close()
	if t := w.tracer; t.ledger != nil {
		t.ledger.Lose()
		t.noteState()
	} else if nodes, _ := w.candidates(); w.attempts < len(nodes) {
		w.dial()
	}
}
