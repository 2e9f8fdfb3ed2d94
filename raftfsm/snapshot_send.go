package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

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
	pins   *checkpointPins
}

// Open pins the last checkpoint and the log after it. It ignores the requested ID.
func (s *snapshotStore) Open(string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	x := &openCheckpoint{pins: s.pins}
	err := s.pins.pinCheckpoint(x, func() (_ uint64, err error) {
		if x.pinned, err = s.engine.PinCheckpoint(); err != nil {
			return 0, err
		}
		h := x.pinned.Header()
		if x.meta, err = snapshotMeta(h.Index, h.Term, h.Configuration, h.ConfigurationIndex); err != nil {
			return 0, errors.Join(err, x.pinned.Close())
		}
		return h.Index, nil
	})
	if err != nil {
		return nil, nil, fmt.Errorf("open the last checkpoint: %w", err)
	}
	return x.meta, x, nil
}

// Read always fails. It exists only because SnapshotStore.Open must return an io.ReadCloser.
func (x *openCheckpoint) Read([]byte) (int, error) {
	return 0, errors.New("a checkpoint is not read through Raft's snapshot store")
}

// Close unpins the checkpoint and the log.
func (x *openCheckpoint) Close() error {
	x.pins.unpinCheckpoint(x)
	return x.pinned.Close()
}

// errDeposed aborts a snapshot transfer when this node loses leadership.
var errDeposed = errors.New("this node no longer leads the shard")

// sendSnapshot sends a checkpoint to a follower, waits until it is installed, and fills in the response as
// Transport.InstallSnapshot would.
func (g *Group) sendSnapshot(i *instance, id raft.ServerID, to raft.ServerAddress, q *raft.InstallSnapshotRequest,
	a *raft.InstallSnapshotResponse, x *openCheckpoint) error {
	if g.opts.DialSnapshot == nil {
		return errors.New("this node cannot send snapshots")
	}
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
	ctx, cancel := context.WithCancelCause(i.context)
	defer cancel(nil)
	watch := newStallWatch(g.opts.Timeouts.Stall, cancel)
	defer watch.stop()
	var v offerReply
	var err error
	if _, ok := g.deliveredOffer(id, q.Term); !ok {
		w := &snapshotWriter{watch: watch, pacer: g.newSendPacer(x.meta.Index), isLeader: func() bool {
			return i.raft.State() == raft.Leader && i.raft.CurrentTerm() == q.Term
		}}
		v, err = g.runSendProtocol(ctx, id, to, w, offer{shard: g.opts.Group, term: q.Term, index: x.meta.Index, termAtIndex: x.meta.Term}, x)
	}
	if o, ok := g.deliveredOffer(id, q.Term); ok && err == nil {
		watch.noteProgress()
		v, err = g.awaitReopening(ctx, id, to, o, x)
	}
	if cause := context.Cause(ctx); err != nil && cause != nil {
		err = errors.Join(cause, err)
	}
	if err == nil {
		err = g.handleOfferReply(v, q, a, x, id)
	}
	if err != nil {
		log.Warn("the snapshot was not installed", "error", err)
		return err
	}
	log.Info("the follower has the snapshot", "up-to", x.meta.Index)
	return nil
}

// runSendProtocol connects w to the follower, and sends the offer and, if the follower requests it, the snapshot. It returns
// the follower's last reply.
func (g *Group) runSendProtocol(ctx context.Context, id raft.ServerID, to raft.ServerAddress, w *snapshotWriter, o offer,
	x *openCheckpoint) (v offerReply, err error) {
	conn, err := g.opts.DialSnapshot(ctx, id, to)
	if err != nil {
		return v, fmt.Errorf("reach the follower: %w", err)
	}
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	defer conn.Close()
	w.to = conn
	if err := o.write(w); err != nil {
		return v, fmt.Errorf("offer a snapshot: %w", err)
	}
	if v, err = readOfferReply(conn); err != nil || v.kind != replySend {
		return v, err
	}
	if g.resumesFromCheckpoint(id, o, v.index) {
		return offerReply{kind: replyHave, term: v.term, index: v.index}, nil
	}
	g.needs.endInheritedCopy()
	files, err := g.pinFiles(ctx, v, o)
	if files != nil {
		w.isLeader = func() bool { return true } // no other replica has these files
		err = g.sendFiles(conn, w, files, id, o)
	} else if err == nil {
		_, err = x.pinned.Write(w)
	}
	if err != nil {
		return v, fmt.Errorf("send a snapshot: %w", err)
	}
	w.watch.noteProgress()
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

// snapshotWriter is a throttled writer that fails once this node no longer leads.
type snapshotWriter struct {
	to       io.Writer
	watch    *stallWatch
	pacer    *sendPacer
	isLeader func() bool
}

// HasSpareCPUs is called by snapshot.Pinned.
func (w *snapshotWriter) HasSpareCPUs() bool { return w.pacer.allowsConcurrency() }

// Step is called by snapshot.Pinned.
func (w *snapshotWriter) Step() { w.pacer.step(0, w.pacer.urgent) }

// Write writes one frame, throttles, and reports progress to the stallWatch.
func (w *snapshotWriter) Write(b []byte) (int, error) {
	if !w.isLeader() {
		return 0, errDeposed
	}
	n, err := w.pacer.writeFrame(b, w.to.Write)
	w.watch.noteProgress()
	return n, err
}

// stallWatch cancels a context when no progress is reported within a timeout.
type stallWatch struct {
	timer   *time.Timer
	timeout time.Duration
}

func newStallWatch(timeout time.Duration, cancel context.CancelCauseFunc) *stallWatch {
	return &stallWatch{timeout: timeout, timer: time.AfterFunc(timeout, func() {
		cancel(fmt.Errorf("no progress for %v", timeout))
	})}
}

func (w *stallWatch) noteProgress() { w.timer.Reset(w.timeout) }
func (w *stallWatch) stop()         { w.timer.Stop() }
