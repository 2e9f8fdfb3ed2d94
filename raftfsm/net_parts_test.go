package raftfsm

import (
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// appendRequest returns a request with entries of the given sizes, starting at index 11.
func appendRequest(sizes ...int) *raft.AppendEntriesRequest {
	q := &raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 10, PrevLogTerm: 2, LeaderCommitIndex: 99}
	for i, n := range sizes {
		q.Entries = append(q.Entries, &raft.Log{Index: 11 + uint64(i), Term: 3, Data: make([]byte, n)})
	}
	return q
}

// fakeFollower checks that each request continues its log and stays within the message size limit.
type fakeFollower struct {
	t      *testing.T
	last   raft.Log
	counts []int
	answer func(message int) (success bool, err error)
}

func (f *fakeFollower) receive(q *raft.AppendEntriesRequest) (bool, error) {
	f.t.Helper()
	if q.PrevLogEntry != f.last.Index || q.PrevLogTerm != f.last.Term || q.LeaderCommitIndex != 99 || q.Term != 3 {
		f.t.Errorf("after entry %d of term %d, got request %+v", f.last.Index, f.last.Term, q)
	}
	if n := totalEntryBytes(q.Entries); n > maxPartBytes && len(q.Entries) > 1 {
		f.t.Errorf("a message of %d entries holds %d bytes", len(q.Entries), n)
	}
	f.counts = append(f.counts, len(q.Entries))
	ok, err := true, error(nil)
	if f.answer != nil {
		ok, err = f.answer(len(f.counts) - 1)
	}
	if n := len(q.Entries); ok && err == nil && n > 0 {
		f.last = *q.Entries[n-1]
	}
	return ok, err
}

func newFakeFollower(t *testing.T) *fakeFollower {
	return &fakeFollower{t: t, last: raft.Log{Index: 10, Term: 2}}
}

const halfPart = maxPartBytes / 2

// TestAppendEntriesIsSplitBySize checks the parts that sendParts sends, and that the request is shortened to the
// delivered entries if it stops early.
func TestAppendEntriesIsSplitBySize(t *testing.T) {
	always := func() bool { return true }
	for name, c := range map[string]struct {
		sizes  []int
		answer func(int) (bool, error)
		more   func() bool
		counts []int
		sent   int
		failed bool
	}{
		"none":                   {nil, nil, always, []int{0}, 0, false},
		"fits in one part":       {[]int{halfPart, halfPart, 0}, nil, always, []int{3}, 3, false},
		"several parts":          {[]int{halfPart, halfPart, 1, halfPart, halfPart}, nil, always, []int{2, 2, 1}, 5, false},
		"very large":             {[]int{1, 3 * maxPartBytes, 1, 1}, nil, always, []int{1, 1, 2}, 4, false},
		"the first fails":        {[]int{halfPart, halfPart, halfPart}, func(int) (bool, error) { return false, errUnreachable }, always, []int{2}, 3, true},
		"the second fails":       {[]int{halfPart, halfPart, halfPart}, failsAt(1), always, []int{2, 1}, 2, false},
		"stopped after one part": {[]int{halfPart, halfPart, halfPart}, nil, func() bool { return false }, []int{2}, 2, false},
	} {
		f := newFakeFollower(t)
		f.answer = c.answer
		q := appendRequest(c.sizes...)
		var a raft.AppendEntriesResponse
		err := sendParts(q, &a, nil, c.more, func(q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) (err error) {
			a.Success, err = f.receive(q)
			return err
		})
		if !slices.Equal(f.counts, c.counts) || len(q.Entries) != c.sent || (err != nil) != c.failed || a.Success == c.failed {
			t.Errorf("%s: %v in %v, %d sent, answer %v", name, err, f.counts, len(q.Entries), a.Success)
		}
	}
}

func failsAt(message int) func(int) (bool, error) {
	return func(i int) (bool, error) {
		if i == message {
			return false, errUnreachable
		}
		return true, nil
	}
}

// TestRejectedPartIsReportedToRaft checks that Raft gets the follower's rejection, so that it resumes from the
// follower's last index.
func TestRejectedPartIsReportedToRaft(t *testing.T) {
	f := newFakeFollower(t)
	f.answer = func(i int) (bool, error) { return i == 0, nil }
	var a raft.AppendEntriesResponse
	err := sendParts(appendRequest(halfPart, halfPart, halfPart), &a, nil, func() bool { return true },
		func(q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) (err error) {
			a.Success, err = f.receive(q)
			a.LastLog = f.last.Index
			return err
		})
	if err != nil || a.Success || a.LastLog != 12 {
		t.Fatal(err, a)
	}
}

// TestTransportReportsPartialDeliveryToRaft checks that instanceTransport splits a large request and, if a later part
// fails, shortens the request to the delivered entries.
func TestTransportReportsPartialDeliveryToRaft(t *testing.T) {
	f := newFakeFollower(t)
	f.answer = failsAt(2)
	l := newTestConfirmer(t, voter("self"), voter("b")).transportOver(func(_ raft.ServerID, q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) (err error) {
		a.Success, err = f.receive(q)
		return err
	})
	q := appendRequest(halfPart, halfPart, halfPart, halfPart, halfPart, halfPart)
	if err := l.AppendEntries("b", "b", q, &raft.AppendEntriesResponse{}); err != nil {
		t.Fatal(err)
	}
	if len(q.Entries) != 4 || !slices.Equal(f.counts, []int{2, 2, 2}) {
		t.Fatal(len(q.Entries), f.counts)
	}
}

// TestLargeRequestWaitsForThePipeline also checks that Raft receives its response, for the parts that were sent.
func TestLargeRequestWaitsForThePipeline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestConfirmer(t, voter("self"), voter("a")).pipelineTo("a")
		p.sendAlone = func(q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) error {
			q.Entries, a.Success = q.Entries[:2], true
			return nil
		}
		small, err := p.AppendEntries(appendRequest(1), new(raft.AppendEntriesResponse))
		must(t, err)
		large := appendRequest(halfPart, halfPart, halfPart)
		go func() {
			_, err := p.AppendEntries(large, new(raft.AppendEntriesResponse))
			must(t, err)
		}()
		if synctest.Wait(); len(p.Consumer()) > 0 {
			t.Fatal("the large request has overtaken the small one")
		}
		p.respondTo(small, raft.AppendEntriesResponse{Term: 3, Success: true})
		if f := <-p.Consumer(); f.Request() != large || len(large.Entries) != 2 || !f.Response().Success || len(p.slots) > 0 {
			t.Errorf("Raft reads %+v for %d entries, and %d slots stay taken", f.Response(), len(large.Entries), len(p.slots))
		}
	})
}

// TestIncomingQueueIsBoundedInBytes checks that one oversized request is queued, and a second fails with errQueueFull.
func TestIncomingQueueIsBoundedInBytes(t *testing.T) {
	_, p := newTestSentry(t)
	large := &raft.AppendEntriesRequest{Term: 5, PrevLogEntry: 1, Entries: []*raft.Log{{Index: 2, Data: make([]byte, maxQueuedRPCBytes+1)}}}
	errs := make(chan error, 2)
	for range 2 {
		done := sendRPC(t, p, large)
		go func() { errs <- <-done }()
	}
	if err := <-errs; err == nil || err.Error() != errQueueFull.Error() {
		t.Fatal(err)
	}
}

func TestIncomingQueueForgetsTheBytesThatRaftHasTaken(t *testing.T) {
	s, _ := newTestSentry(t)
	large := &raft.AppendEntriesRequest{Entries: []*raft.Log{{Data: make([]byte, maxQueuedRPCBytes/3)}}}
	for i := range 10 {
		for range 1 + i%2 {
			must(t, s.inbox.add(withoutResponse(large)))
		}
		for len(s.Consumer()) > 0 {
			<-s.Consumer()
		}
	}
}

// deadlineConn is a connection that records its deadlines, in seconds.
type deadlineConn struct {
	net.Conn
	read, write float64
}

func (d *deadlineConn) SetReadDeadline(t time.Time) error {
	d.read = t.Sub(time.Unix(0, 0)).Seconds()
	return nil
}

func (d *deadlineConn) SetWriteDeadline(t time.Time) error {
	d.write = t.Sub(time.Unix(0, 0)).Seconds()
	return nil
}

func (d *deadlineConn) SetDeadline(t time.Time) error {
	_ = d.SetReadDeadline(t)
	return d.SetWriteDeadline(t)
}

func (d *deadlineConn) Write(b []byte) (int, error) { return len(b), nil }

// TestLargeMessagesExtendDeadlines checks that deadlines grow with message size, allowing for the network transfer and
// for the follower's write at the minimum disk rate.
func TestLargeMessagesExtendDeadlines(t *testing.T) {
	var d deadlineConn
	c := &pacedConn{Conn: &d}
	write := func(n int) {
		if _, err := c.Write(make([]byte, n)); err != nil {
			t.Fatal(err)
		}
	}
	wantDeadlines := func(what string, read, write float64) {
		t.Helper()
		if d.read != read || d.write != write {
			t.Errorf("%s: read deadline %v, write deadline %v", what, d.read, d.write)
		}
	}
	at := func(s int64) time.Time { return time.Unix(s, 0) }
	_ = c.SetDeadline(at(2))
	write(100)
	wantDeadlines("a heartbeat", 2, 2)
	_ = c.SetDeadline(at(10))
	write(16 << 20)
	write(16 << 20)
	wantDeadlines("a large message", 10+2+32, 10+2+32)
	_ = c.SetDeadline(at(100))
	write(100)
	wantDeadlines("a heartbeat after it", 100, 100)
}
