package ledger

import (
	"cmp"
	"slices"
	"sync/atomic"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/varint"
	"github.com/larder-db/larder/server/resp"
)

// State is the state of a ledger.
type State uint8

const (
	Open   State = iota // calls may still take effect
	Closed              // it has the outcomes of all calls
	Lost                // it will not learn the outcomes
)

type ledgerLock struct{} // Ledger.mu, under which replies return to the spool

var _ = lock.Order(ledgerLock{})

// Ledger holds the unconfirmed replies to the calls of one event loop, in one shard and term. It is safe for concurrent use.
type Ledger struct {
	ID, Term uint64

	node     *Node
	book     *Book  // nil for a mirror
	openedAt uint64 // the witness's applied index when the ledger opened
	onEnd    func() // see Book.Open

	mu struct {
		lock.Mutex[ledgerLock]
		state      State
		streams    map[uint64]*Stream
		lastStream uint64    // a stream up to this one that is not in streams has closed
		changed    []*Stream // of a mirror: the streams for the next Update
		onReplies  func()    // see NotifyReplies
		answered   []*Stream // the streams for the next TakeAnswered
	}
}

// Stream is a client's channel to the leader.
type Stream struct {
	ID     uint64
	Owner  any // for the caller of NewStream
	ledger *Ledger

	confirmed atomic.Uint64 // the client's node has the replies up to this call
	idle      atomic.Bool   // Confirm need not take the lock: nothing is kept, or a mirror has noted a change already

	// The ledger's lock guards these fields.
	replies     []keptReply   // by sequence number
	reads       []Read        // by sequence number
	running     []runningRead // by sequence number
	lostThrough uint64        // replies up to this call may have been dropped
	lastApplied uint64        // the latest call that has taken effect; it is too late for the reads before it
	isAnswered  bool          // the stream is in the ledger's answered list

	lastForLeader uint64 // the calls up to this one get no early replies
}

type keptReply struct {
	seq   uint64
	reply resp.Reply
}

func newLedger(n *Node, id, term uint64) *Ledger {
	l := &Ledger{ID: id, Term: term, node: n, onEnd: func() {}}
	l.mu.streams = map[uint64]*Stream{}
	return l
}

// State returns the ledger's state.
func (l *Ledger) State() State {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.state
}

// end closes or loses an open ledger.
func (l *Ledger) end(state State) {
	l.mu.Lock()
	wasOpen := l.mu.state == Open
	if wasOpen {
		l.mu.state = state
	}
	l.mu.Unlock()
	if wasOpen {
		l.onEnd()
	}
}

// Release frees the ledger, which is lost afterwards. It calls no callback.
func (l *Ledger) Release() {
	if l.book != nil {
		l.book.remove(l)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.state = Lost
	for _, s := range l.mu.streams {
		s.closeLocked()
	}
}

// NewStream adds a stream.
func (l *Ledger) NewStream() *Stream {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.streamLocked(l.mu.lastStream + 1)
	l.mu.lastStream++
	s.noteChangeLocked()
	return s
}

// streamLocked returns a stream, or nil if it has closed. A witness on another node may apply a stream's calls before it hears
// of the stream.
func (l *Ledger) streamLocked(id uint64) *Stream {
	s := l.mu.streams[id]
	if s == nil && id > l.mu.lastStream {
		s = &Stream{ID: id, ledger: l}
		l.mu.streams[id] = s
	}
	return s
}

// takeCall returns the stream of a call that is about to be applied, and removes the reads that must run before it. The result
// includes those of tagged, which is calltag.Tag.Reads. The stream is nil if no reply is needed.
func (l *Ledger) takeCall(stream, seq uint64, tagged []byte) (*Stream, []Read) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.state != Open {
		return nil, nil
	}
	s := l.streamLocked(stream)
	if s == nil || seq <= s.confirmed.Load() {
		return nil, nil
	}
	s.trimLocked()
	s.dropReadsLocked(s.lastApplied)
	n := 0
	for n < len(s.reads) && s.reads[n].Seq < seq {
		n++
	}
	reads := slices.Clone(s.reads[:n])
	s.dropReadsLocked(seq)
	for d := (varint.Decoder{Rest: tagged}); d.More(); {
		r := decodeRead(&d)
		if !d.Failed && r.Seq > max(s.lastApplied, s.confirmed.Load()) {
			reads = append(reads, r)
		}
	}
	return s, sortReads(reads)
}

// Confirm records that the client's node needs no replies up to a call.
func (s *Stream) Confirm(seq uint64) {
	s.confirmed.Store(seq)
	if s.idle.Load() {
		return
	}
	s.ledger.mu.Lock()
	defer s.ledger.mu.Unlock()
	s.noteChangeLocked()
	s.trimLocked()
}

// closedSeq is confirmed in a stream that has closed.
const closedSeq = ^uint64(0)

// Close removes the stream from its ledger.
func (s *Stream) Close() {
	s.ledger.mu.Lock()
	defer s.ledger.mu.Unlock()
	s.noteChangeLocked()
	s.closeLocked()
}

func (s *Stream) closeLocked() {
	s.confirmed.Store(closedSeq)
	s.trimLocked()
	delete(s.ledger.mu.streams, s.ID)
}

// AddRead makes the witness run a read if it applies a later call of the stream before the read is confirmed. Reads are added
// in order, before that call is sent. The stream retains the request. The result is false if there is no room for it.
func (s *Stream) AddRead(r Read) bool {
	s.ledger.mu.Lock()
	defer s.ledger.mu.Unlock()
	return s.addReadLocked(r)
}

func (s *Stream) addReadLocked(r Read) bool {
	if !s.ledger.node.reserve(len(r.Request), maxRequestBytes) {
		return false
	}
	s.noteChangeLocked()
	s.reads = append(s.reads, r)
	s.trimLocked()
	return true
}

// restoreReads returns the result of takeCall to the stream, because the call has had no effect.
func (s *Stream) restoreReads(reads []Read) {
	s.ledger.mu.Lock()
	defer s.ledger.mu.Unlock()
	reads = slices.DeleteFunc(reads, func(r Read) bool { return !s.ledger.node.reserve(len(r.Request), maxKeptBytes) })
	s.reads = slices.Concat(reads, s.reads)
	slices.SortFunc(s.reads, compareReads)
	s.trimLocked()
}

// noteAppliedLocked records that a call has taken effect.
func (s *Stream) noteAppliedLocked(seq uint64, needsLeader bool) {
	s.lastApplied = seq
	if needsLeader {
		s.lastForLeader = seq
	}
}

// update changes the stream under the ledger's lock, and then announces its replies.
func (s *Stream) update(change func()) {
	l := s.ledger
	l.mu.Lock()
	change()
	s.trimLocked()
	notify := l.noteAnsweredLocked(s)
	l.mu.Unlock()
	if notify != nil {
		notify()
	}
}

// keepLocked takes over a result of keeper.retain. It ignores an empty one.
func (s *Stream) keepLocked(seq uint64, reply resp.Reply) {
	at, found := s.findLocked(seq)
	if found || reply.Len() == 0 || seq <= s.confirmed.Load() {
		s.ledger.node.free(reply)
		return
	}
	s.replies = slices.Insert(s.replies, at, keptReply{seq, reply})
}

// keepOutcomeLocked is keepLocked for a call that may have had an effect. Without a reply, its outcome is unknown.
func (s *Stream) keepOutcomeLocked(seq uint64, reply resp.Reply) {
	if reply.Len() == 0 {
		s.lostThrough = max(s.lostThrough, seq)
	}
	s.keepLocked(seq, reply)
}

func (s *Stream) findLocked(seq uint64) (at int, found bool) {
	return slices.BinarySearchFunc(s.replies, seq, func(k keptReply, seq uint64) int { return cmp.Compare(k.seq, seq) })
}

// trimLocked drops the confirmed replies and reads.
func (s *Stream) trimLocked() {
	isWitness := s.ledger.book != nil
	if isWitness {
		s.idle.Store(false) // before confirmed is loaded, so that either this call or Confirm drops a reply
	}
	confirmed := s.confirmed.Load()
	for len(s.replies) > 0 && s.replies[0].seq <= confirmed {
		s.ledger.node.free(s.replies[0].reply)
		s.replies[0], s.replies = keptReply{}, s.replies[1:]
	}
	s.dropReadsLocked(confirmed)
	s.stopReadsLocked(confirmed)
	if isWitness && len(s.replies)+len(s.reads)+len(s.running) == 0 {
		s.idle.Store(true)
	}
}

func (s *Stream) dropReadsLocked(through uint64) {
	for len(s.reads) > 0 && s.reads[0].Seq <= through {
		s.ledger.node.release(len(s.reads[0].Request))
		s.reads[0], s.reads = Read{}, s.reads[1:]
	}
}

// Outcome returns the reply to an unconfirmed call, which is empty if the call has had no effect through the log. It is valid until
// the call is confirmed. known is false unless the ledger has closed, or if the reply may have been dropped.
func (s *Stream) Outcome(seq uint64) (reply resp.Reply, known bool) {
	s.ledger.mu.Lock()
	defer s.ledger.mu.Unlock()
	if s.ledger.mu.state != Closed {
		return resp.Reply{}, false
	}
	if at, found := s.findLocked(seq); found {
		return s.replies[at].reply, true
	}
	return resp.Reply{}, seq > s.lostThrough
}
