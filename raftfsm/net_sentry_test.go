package raftfsm

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// hookTransport is an in-memory transport whose requests a test can intercept or drop.
type hookTransport struct {
	*raft.InmemTransport
	handle func(raft.RPC) // the fast path

	mu          sync.Mutex
	appendEntry func(to raft.ServerID, q *raft.AppendEntriesRequest, send func() error) error
	timeoutNow  func(*raft.TimeoutNowRequest)
	cut         bool          // drop requests to all peers
	cutFrom     raft.ServerID // drop requests to this peer
	preVotes    int
}

func newHookTransport(id string) *hookTransport {
	_, inner := raft.NewInmemTransportWithTimeout(raft.ServerAddress(id), 20*time.Second)
	return &hookTransport{InmemTransport: inner}
}

func (p *hookTransport) SetHeartbeatHandler(handle func(raft.RPC)) { p.handle = handle }

func (p *hookTransport) set(change func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change()
}

func (p *hookTransport) isCut(to raft.ServerID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.cut || p.cutFrom == to
}

func (p *hookTransport) AppendEntries(id raft.ServerID, to raft.ServerAddress, q *raft.AppendEntriesRequest,
	a *raft.AppendEntriesResponse) error {
	p.mu.Lock()
	hook := p.appendEntry
	p.mu.Unlock()
	send := func() error { return p.InmemTransport.AppendEntries(id, to, received(q), a) }
	switch {
	case p.isCut(id):
		return errUnreachable
	case hook != nil:
		return hook(id, q, send)
	default:
		return send()
	}
}

func (p *hookTransport) RequestPreVote(id raft.ServerID, to raft.ServerAddress, q *raft.RequestPreVoteRequest,
	a *raft.RequestPreVoteResponse) error {
	p.set(func() { p.preVotes++ })
	if p.isCut(id) {
		return errUnreachable
	}
	return p.InmemTransport.RequestPreVote(id, to, q, a)
}

func (p *hookTransport) RequestVote(id raft.ServerID, to raft.ServerAddress, q *raft.RequestVoteRequest, a *raft.RequestVoteResponse) error {
	if p.isCut(id) {
		return errUnreachable
	}
	return p.InmemTransport.RequestVote(id, to, q, a)
}

func (p *hookTransport) TimeoutNow(id raft.ServerID, to raft.ServerAddress, q *raft.TimeoutNowRequest, a *raft.TimeoutNowResponse) error {
	p.mu.Lock()
	hook := p.timeoutNow
	p.mu.Unlock()
	if hook != nil {
		hook(q)
	}
	return p.InmemTransport.TimeoutNow(id, to, q, a)
}

// newTestSentry returns a sentry in term 5 without Raft. The test consumes its incoming requests.
func newTestSentry(t *testing.T) (*sentry, *hookTransport) {
	p := newHookTransport("a")
	s := newIdleGroup(t, Options{Transport: p}).sentry
	s.goroutines.Go(s.receiveLoop)
	t.Cleanup(func() {
		if err := s.close(); err != nil {
			t.Error(err)
		}
	})
	stable := s.group.stable
	if err := stable.SetUint64(keyCurrentTerm, 5); err != nil {
		t.Fatal(err)
	}
	return s, p
}

// sendRPC sends a request from node b to the transport, and returns a channel for the result.
func sendRPC(t *testing.T, to *hookTransport, command any) chan error {
	from := newHookTransport("b")
	from.Connect(to.LocalAddr(), to.InmemTransport)
	done := make(chan error, 1)
	go func() {
		switch m := command.(type) {
		case *raft.TimeoutNowRequest:
			done <- from.InmemTransport.TimeoutNow("a", to.LocalAddr(), m, &raft.TimeoutNowResponse{})
		case *raft.AppendEntriesRequest:
			done <- from.InmemTransport.AppendEntries("a", to.LocalAddr(), m, &raft.AppendEntriesResponse{})
		}
	}()
	return done
}

// TestIncomingQueueIsBoundedInCount checks that requests beyond maxQueuedRPCs fail with errQueueFull while Raft
// consumes none, as during a disk stall.
func TestIncomingQueueIsBoundedInCount(t *testing.T) {
	s, p := newTestSentry(t)
	refused := make(chan error, 2*maxQueuedRPCs)
	for range 2 * maxQueuedRPCs {
		done := sendRPC(t, p, &raft.AppendEntriesRequest{Term: 5, PrevLogEntry: 1})
		go func() { refused <- <-done }()
	}
	for range maxQueuedRPCs {
		if err := <-refused; !errors.Is(err, errQueueFull) {
			t.Fatal(err)
		}
	}
	for range maxQueuedRPCs {
		rpc := <-s.Consumer()
		rpc.Respond(&raft.AppendEntriesResponse{}, nil)
	}
	for range maxQueuedRPCs {
		if err := <-refused; err != nil {
			t.Fatal(err)
		}
	}
}

func TestTimeoutNowRequiresCurrentTerm(t *testing.T) {
	s, p := newTestSentry(t)
	for _, addr := range [][]byte{encodeNumber(termPrefix, 4), encodeNumber(termPrefix, 6), nil, []byte("127.0.0.1:7000"), encodeNumber(termPrefix, 5)[:9],
		append(encodeNumber(termPrefix, 5), 0)} {
		q := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{Addr: addr}}
		if err := <-sendRPC(t, p, q); !errors.Is(err, errStale) {
			t.Errorf("%q: %v", addr, err)
		}
	}
	done := sendRPC(t, p, &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{Addr: encodeNumber(termPrefix, 5)}})
	rpc := <-s.Consumer()
	rpc.Respond(&raft.TimeoutNowResponse{}, nil)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
}

// TestOnlyLeaderSendsTimeoutNow also checks that the request carries the leader's term.
func TestOnlyLeaderSendsTimeoutNow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newHookedGroup(t, quietTimeouts)
		a, p := g.nodes["a"], g.transports["a"]
		var sent *raft.TimeoutNowRequest
		p.set(func() { p.timeoutNow = func(q *raft.TimeoutNowRequest) { sent = q } })
		if err := a.group.sendTimeoutNow("b", "b"); !errors.Is(err, ErrNotLeader) || sent != nil {
			t.Fatal(err, sent)
		}
		g.electA()
		if err := a.group.sendTimeoutNow("absent", "absent"); err == nil {
			t.Fatal("TimeoutNow to an unconnected peer succeeded")
		}
		if term, ok := senderTermOf(sent); !ok || term != a.group.Term() || string(sent.ID) != "a" {
			t.Fatalf("%+v", sent)
		}
	})
}

func TestCommitIndexIsCappedAtLastEntryOfRequest(t *testing.T) {
	s, p := newTestSentry(t)
	for _, c := range []struct{ previous, entries, commit, want uint64 }{
		{10, 0, 50, 10}, {10, 3, 50, 13}, {10, 3, 13, 13}, {10, 3, 12, 12}, {0, 0, 9, 0}, {0, 2, 9, 2}, {10, 3, 0, 0},
	} {
		q := &raft.AppendEntriesRequest{Term: 5, PrevLogEntry: c.previous, LeaderCommitIndex: c.commit,
			Entries: make([]*raft.Log, c.entries)}
		done := sendRPC(t, p, q)
		rpc := <-s.Consumer()
		if got := rpc.Command.(*raft.AppendEntriesRequest).LeaderCommitIndex; got != c.want {
			t.Errorf("%+v: %d", c, got)
		}
		rpc.Respond(&raft.AppendEntriesResponse{}, nil)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	}
}

// TestOnlyCurrentTermHeartbeatsUseFastPath checks that heartbeats of other terms are queued for Raft's main goroutine.
func TestOnlyCurrentTermHeartbeatsUseFastPath(t *testing.T) {
	s, p := newTestSentry(t)
	answers := true
	s.SetHeartbeatHandler(func(rpc raft.RPC) {
		if answers {
			rpc.Respond("fast path", nil)
		}
	})
	for term, want := range map[uint64]any{4: "queued", 5: "fast path", 6: "queued"} {
		answer := make(chan raft.RPCResponse, 1)
		go p.handle(raft.RPC{Command: &raft.AppendEntriesRequest{Term: term}, RespChan: answer})
		if want == "queued" {
			rpc := <-s.Consumer()
			rpc.Respond("queued", nil)
		}
		if got := <-answer; got.Response != want {
			t.Errorf("term %d: got %v, want %v", term, got.Response, want)
		}
	}
	answers = false // as Raft does when it has been stopped
	answer := make(chan raft.RPCResponse, 1)
	p.handle(raft.RPC{Command: &raft.AppendEntriesRequest{Term: 5}, RespChan: answer})
	if got := <-answer; !errors.Is(got.Error, errStopped) {
		t.Fatal(got)
	}
}

// TestTermCannotChangeDuringFastPathHeartbeat checks that term 6 is not persisted while a heartbeat of term 5 is
// handled. Raft would otherwise reset the term to 5 after voting in term 6.
func TestTermCannotChangeDuringFastPathHeartbeat(t *testing.T) {
	s, p := newTestSentry(t)
	stable := s.group.stable
	under, proceed := make(chan struct{}), make(chan struct{})
	var order []string
	s.SetHeartbeatHandler(func(rpc raft.RPC) {
		close(under)
		<-proceed
		if err := stable.SetUint64(keyCurrentTerm, 5); err != nil { // Raft does this if it was a candidate; it must not deadlock
			t.Error(err)
		}
		order = append(order, "heartbeat")
		rpc.Respond(nil, nil)
	})
	answer := make(chan raft.RPCResponse, 1)
	go p.handle(raft.RPC{Command: &raft.AppendEntriesRequest{Term: 5}, RespChan: answer})
	<-under
	if s.fence.mu.TryLock() {
		t.Error("the term fence is not locked during the heartbeat")
	}
	voted := make(chan error)
	go func() {
		err := stable.SetUint64(keyCurrentTerm, 6)
		order = append(order, "vote")
		voted <- err
	}()
	close(proceed)
	if err := <-voted; err != nil {
		t.Fatal(err)
	}
	if <-answer; order[0] != "heartbeat" {
		t.Fatal(order)
	}
	if err := stable.SetUint64(keyCurrentTerm, 5); err == nil {
		t.Fatal("the term was allowed to decrease")
	}
	if v, err := stable.GetUint64(keyCurrentTerm); v != 6 || err != nil {
		t.Fatal(v, err)
	}
}

func TestTermFenceAdoptsStoredTermOnRaftStart(t *testing.T) {
	s, _ := newTestSentry(t)
	disk := s.group.opts.Stable
	if err := disk.SetUint64(keyCurrentTerm, 8); err != nil { // while Raft was stopped
		t.Fatal(err)
	}
	if _, err := s.group.stable.GetUint64(keyCurrentTerm); err != nil {
		t.Fatal(err)
	}
	if !s.fence.runInTerm(8, func() {}) || s.fence.runInTerm(5, func() {}) {
		t.Fatal(s.fence.term.Load())
	}
}

// TestEntriesOfALaterTermAreRefused sends entries of term 2 in a request of term 1, as a deposed leader may. A follower
// that stored them would have a log with a later term than its stable store, and could not start after a crash.
func TestEntriesOfALaterTermAreRefused(t *testing.T) {
	n := twoMembers(t)
	p := newHookTransport("a")
	n.opts.Transport = p
	n.open()
	defer n.close()
	late := fromLeader(1, 1)
	late.Entries = []*raft.Log{{Index: 2, Term: 1, Type: raft.LogNoop}, {Index: 3, Term: 2, Type: raft.LogNoop}}
	if err := <-sendRPC(t, p, late); !errors.Is(err, errStale) {
		t.Errorf("entries of term 2 in a message of term 1: %v", err)
	}
	if err := checkTerm(&n.opts, n.group.LastIndex(), 0); err != nil {
		t.Errorf("the replica would not start: %v", err)
	}
	current := fromLeader(1, 1)
	current.Term, current.Entries = 2, late.Entries
	if err := <-sendRPC(t, p, current); err != nil || n.group.LastIndex() != 3 {
		t.Errorf("the same entries from the leader of term 2: %v, the log ends at %d", err, n.group.LastIndex())
	}
}

// Raft grants a vote again to a request with the same address, without a look at the ID or the log.
func TestVoteIsNotGrantedAgainToTheNextNodeAtAnAddress(t *testing.T) {
	testBareRaft(t, func(t *testing.T, r *bareRaft) {
		r.start(voter("b"), voter("c"))
		s, p := newTestSentry(t)
		from := newHookTransport("b")
		from.Connect(p.LocalAddr(), p.InmemTransport)
		for _, c := range []struct {
			candidate string
			granted   bool
		}{{"b", true}, {"c", false}, {"b", true}} {
			q := &raft.RequestVoteRequest{RPCHeader: peerHeader("b"), Term: 6, LastLogTerm: 5}
			q.ID = []byte(c.candidate)
			go func() {
				rpc := <-s.Consumer()
				if got := s.DecodePeer(rpc.Command.(*raft.RequestVoteRequest).Addr); got != "b" {
					t.Errorf("the candidate's address is %q, want b", got)
				}
				rpc.RespChan <- <-r.receive(rpc.Command)
			}()
			var a raft.RequestVoteResponse
			must(t, from.RequestVote("a", p.LocalAddr(), q, &a))
			if a.Granted != c.granted {
				t.Errorf("the vote for %s is granted: %t, want %t", c.candidate, a.Granted, c.granted)
			}
		}
	})
}
