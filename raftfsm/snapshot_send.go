package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"
)

// A follower that needs entries which the log no longer has is sent the store's last checkpoint. Raft detects this
// (sendLatestSnapshot), and calls SnapshotStore.Open and then Transport.InstallSnapshot on the follower's replication
// goroutine. Open pins the checkpoint and the log after it, and InstallSnapshot sends the checkpoint over a separate
// connection. Raft then resumes replication after the index in the metadata that Open returned.

// SnapshotDialer connects to another replica of the group, which passes its end of the connection to ServeSnapshot. It
// must return when ctx ends.
type SnapshotDialer func(ctx context.Context, id raft.ServerID, address raft.ServerAddress) (io.ReadWriteCloser, error)

// openCheckpoint is a checkpoint that is pinned for sending to one follower.
type openCheckpoint struct {
	pinned PinnedCheckpoint
	meta   *raft.SnapshotMeta // shared with Raft, which reads it again after InstallSnapshot returns
	pins   *logPins
}

// Open pins the last checkpoint and the log after it. It ignores the requested ID.
func (s *snapshotStore) Open(string) (_ *raft.SnapshotMeta, _ io.ReadCloser, err error) {
	x := &openCheckpoint{pins: s.pins}
	s.pins.set(x, 0) // until the checkpoint's index is known
	if x.pinned, err = s.engine.PinCheckpoint(); err != nil {
		s.pins.remove(x)
		return nil, nil, fmt.Errorf("open the last checkpoint: %w", err)
	}
	h := x.pinned.Header()
	if x.meta, err = snapshotMeta(h.Index, h.Term, h.Configuration, h.ConfigurationIndex); err != nil {
		return nil, nil, errors.Join(err, x.Close())
	}
	s.pins.set(x, h.Index)
	return x.meta, x, nil
}

// Read always fails. It exists only because SnapshotStore.Open must return an io.ReadCloser.
func (x *openCheckpoint) Read([]byte) (int, error) {
	return 0, errors.New("a checkpoint is not read through Raft's snapshot store")
}

// Close unpins the checkpoint and the log.
func (x *openCheckpoint) Close() error {
	x.pins.remove(x)
	return x.pinned.Close()
}

// errDeposed aborts a snapshot transfer when this node loses leadership.
var errDeposed = errors.New("this node no longer leads the shard")

// sendSnapshot sends a checkpoint to a follower, waits until it is installed, and fills in the response as
// Transport.InstallSnapshot would.
func (g *Group) sendSnapshot(i *instance, id raft.ServerID, to raft.ServerAddress, q *raft.InstallSnapshotRequest,
	a *raft.InstallSnapshotResponse, x *openCheckpoint) error {
	log := g.opts.Logger.With("shard", g.opts.Group, "follower", id, "index", x.meta.Index)
	log.Info("the follower needs a snapshot")
	if isSoleVoter(x.meta.Configuration, id) {
		// The follower has left the group since, and deleted its log. With that configuration it would elect itself.
		g.tasks.Go(func() { _ = g.Checkpoint() }) // Raft retries
		return errors.New("the last checkpoint has the follower as its only voter; taking a new one")
	}
	f := g.followers.get(id)
	f.update(func(p *progress) { p.snapshotsInFlight++ })
	defer f.update(func(p *progress) { p.snapshotsInFlight-- })
	watch := newStallWatch(i.context, g.opts.Timeouts.Stall)
	defer watch.end()
	var v offerReply
	var err error
	if _, ok := g.deliveredOffer(id, q.Term); !ok {
		v, err = g.runSendProtocol(i, watch, id, to, offer{shard: g.opts.Group, term: q.Term, index: x.meta.Index, termAtIndex: x.meta.Term}, x)
	}
	if o, ok := g.deliveredOffer(id, q.Term); ok && err == nil {
		watch.noteProgress()
		v, err = g.awaitReopening(watch, id, to, o, x)
	}
	if err = watch.explain(err); err == nil {
		err = g.handleOfferReply(v, q, a, x, id)
	}
	if err != nil {
		log.Warn("the snapshot was not installed", "error", err)
		return err
	}
	log.Info("the follower has the snapshot", "up-to", x.meta.Index)
	return nil
}

// runSendProtocol connects to the follower, and sends the offer and, if the follower requests it, the snapshot. It returns
// the follower's last reply.
func (g *Group) runSendProtocol(i *instance, watch *stallWatch, id raft.ServerID, to raft.ServerAddress, o offer,
	x *openCheckpoint) (v offerReply, err error) {
	dialed, err := g.opts.DialSnapshot(watch, id, to)
	if err != nil {
		return v, fmt.Errorf("reach the follower: %w", err)
	}
	conn := watch.attach(dialed)
	defer conn.Close()
	whileLeading := checkedWriter{conn, func() error {
		if i.raft.State() != raft.Leader || i.raft.CurrentTerm() != o.term {
			return errDeposed
		}
		return nil
	}}
	if err := o.write(whileLeading); err != nil {
		return v, fmt.Errorf("offer a snapshot: %w", err)
	}
	if v, err = readOfferReply(conn); err != nil || v.kind != replySend {
		return v, err
	}
	if g.resumesFromCheckpoint(id, o, v.index) {
		return offerReply{kind: replyHave, term: v.term, index: v.index}, nil
	}
	g.needs.endInheritedCopy()
	files, err := g.pinFiles(watch, v, o)
	if files != nil {
		err = g.sendFiles(conn, g.newSnapshotWriter(conn, o.index), files, id, o) // even if deposed: no other replica has these files
	} else if err == nil {
		_, err = x.pinned.Write(g.newSnapshotWriter(whileLeading, o.index))
	}
	if err != nil {
		return v, fmt.Errorf("send a snapshot: %w", err)
	}
	watch.noteProgress()
	if v, err = readOfferReply(conn); err == nil && v.kind == replySend {
		err = errors.New("the follower requested the snapshot twice")
	}
	return v, err
}

// resumesFromCheckpoint reports whether a follower whose checkpoint is at index needs no copy, because the log continues
// from there. Raft does not know of a copy that an earlier leader has completed. Each checkpoint is tried once, since Raft
// also asks for a snapshot if an entry is unreadable.
func (g *Group) resumesFromCheckpoint(id raft.ServerID, o offer, index uint64) (resumes bool) {
	if index >= o.index || !g.logContinuesFrom(index) {
		return false
	}
	g.followers.get(id).updateInTerm(o.term, func(p *progress) {
		if resumes = index > max(p.matchIndex, p.resumedAt); resumes {
			p.resumedAt = index
		}
	})
	return resumes
}

// continueAfterCopy handles the rejection a of the request q. A follower that has opened an earlier leader's copy rejects all
// entries before it, and Raft would only go back further. If the follower's log ends after q, continueAfterCopy therefore
// changes q to continue from there, and calls send. Raft takes the follower's progress from q.
func (g *Group) continueAfterCopy(log raft.LogStore, q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse, send func() error) error {
	end := a.LastLog
	if a.Success || a.Term != q.Term || end <= q.PrevLogEntry || end == g.files.mismatchAt.Load() {
		return nil
	}
	if !a.NoRetryBackoff && q.PrevLogEntry > 0 { // the logs match, but the follower could not store the entries
		return nil
	}
	var last, next raft.Log
	if log.GetLog(end, &last) != nil || log.GetLog(end+1, &next) != nil {
		return nil
	}
	q.PrevLogEntry, q.PrevLogTerm, q.Entries = end, last.Term, []*raft.Log{&next}
	err := send()
	if err == nil && !a.Success && a.NoRetryBackoff { // an uncommitted tail, which Raft replaces
		g.files.mismatchAt.Store(end)
	}
	return err
}

// handleOfferReply translates the follower's last reply into Raft's response or an error. On success it pins the log
// for the follower.
func (g *Group) handleOfferReply(v offerReply, q *raft.InstallSnapshotRequest, a *raft.InstallSnapshotResponse, x *openCheckpoint,
	id raft.ServerID) error {
	a.Term = max(q.Term, v.term)
	switch v.kind {
	case replyHave:
		// The follower's own checkpoint may be older or newer, and its log may begin there, so Raft must continue
		// from that index.
		if v.index != 0 && v.index <= g.raft().LastIndex() {
			x.meta.Index = v.index
		}
		a.Success = a.Term == q.Term
		g.followers.get(id).pinLog(x.meta.Index)
		return nil
	case replyStaleTerm:
		if v.term > q.Term {
			return nil
		}
		return fmt.Errorf("the follower refused term %d in term %d", q.Term, v.term)
	case replyReopening:
		return errors.New("the log no longer continues from the files that the follower has received")
	case replyFailed:
		return fmt.Errorf("the follower could not install it: %s", v.reason)
	}
	return fmt.Errorf("the follower sent a reply of unknown kind %d", v.kind)
}
