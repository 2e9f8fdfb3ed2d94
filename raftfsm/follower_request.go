package raftfsm

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

// errNotStored replaces the rejection of a follower whose log matches, but which cannot store the entries, as on a full
// disk. After an error, Raft repeats the request. After a rejection it steps back, possibly to entries that the follower
// has truncated. If it reaches the first entry, it sends that forever, and never a snapshot.
var errNotStored = errors.New("the follower could not store the entries")

// AppendEntries sends heartbeats or entries for Raft, in parts if they are large, and waits for the response. If entries
// cannot be sent, it returns only when another attempt is worthwhile.
func (t *instanceTransport) AppendEntries(id raft.ServerID, to raft.ServerAddress, q *raft.AppendEntriesRequest,
	a *raft.AppendEntriesResponse) error {
	<-t.instance.ready
	g, ctx := t.group, t.instance.context
	f := g.followers.get(id)
	if isHeartbeat(q) {
		return t.sendHeartbeats(f, to, q, a)
	}
	contacts, since := f.progress().contacts, g.Uptime()
	more := func() bool { return ctx.Err() == nil && g.Uptime()-since < maxPartsDuration }
	send := func() error {
		return sendParts(q, a, t.instance.store.load, more, func(q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) error {
			return f.roundTrip(pathPlain, to, q, a)
		})
	}
	err := send()
	if err == nil {
		err = g.continueAfterCopy(t.instance.store, q, a, send)
	}
	if err != nil {
		f.awaitContact(ctx, contacts)
		return err
	}
	if g.mayAccumulate(f, q) {
		g.accumulateEntries(f, q, nil)
	}
	if !a.Success && !a.NoRetryBackoff && a.Term == q.Term && len(q.Entries) > 0 {
		return errNotStored
	}
	return nil
}

// roundTrip sends one request and waits until its response counts. It answers a skipped heartbeat itself.
func (f *follower) roundTrip(path sendPath, to raft.ServerAddress, q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) error {
	x := exchange{path: path, request: q}
	send, err := f.outgoing(&x)
	if err != nil {
		return err
	}
	if !send {
		// Do not share the request's header: Raft reuses both values, and would decode the next response into its bytes.
		*a = raft.AppendEntriesResponse{RPCHeader: raft.RPCHeader{ProtocolVersion: q.ProtocolVersion}, Term: q.Term, Success: true}
		return nil
	}
	err = f.set.transport.AppendEntries(f.id, to, x.request, a)
	return f.acknowledged(&x, a, err, f.set.stop)
}

// maxContactWait limits awaitContact. Raft then counts a failure, and checks whether it still leads.
const maxContactWait = time.Minute

// awaitContact blocks until the follower has had more than the given number of contacts or is removed, or ctx ends.
//
// Raft would instead retry with a backoff that grows to ten seconds, so a returning node could lack recent entries for as
// long as it had been absent, and the group would tolerate no further failure during that time. Heartbeats have no such
// backoff, so their responses signal when to retry.
func (f *follower) awaitContact(ctx context.Context, contacts uint64) {
	f.mu.Lock()
	over := f.mu.progress.contacts > contacts || f.mu.progress.state() == stateRemoved
	contacted := f.mu.contacted.next()
	f.mu.Unlock()
	if over {
		return
	}
	select {
	case <-contacted:
	case <-ctx.Done():
	case <-time.After(maxContactWait):
	}
}

// noteContact ends the calls of awaitContact.
func (f *follower) noteContact() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.progress.contacts++
	f.mu.contacted.notify()
}
