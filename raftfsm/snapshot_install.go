package raftfsm

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/lock"
)

// A follower receives and verifies a whole snapshot next to its store while it keeps running. It then:
//
//  1. rejects new proposals and drains those in flight;
//  2. stops Raft, interrupting any checkpoint in progress (group_restart.go);
//  3. evaluates the offer again, since the term may have changed or the entries may have arrived by replication;
//  4. persists the leader's term if it is higher;
//  5. replaces the store atomically, and resets the log to a placeholder entry at the snapshot's index (reconcile);
//  6. starts a new Raft instance.
//
// A crash leaves either the old store and log, or the new store, whose log is reset at the next start. Raft's own
// InstallSnapshot is not used because it never resets Raft's cached last log index, so a follower with a longer
// uncommitted tail could never complete an install.

var errInstallInProgress = errors.New("another snapshot is being installed")

// receiveSlot ensures that a replica receives only one snapshot at a time.
type receiveSlot struct {
	lock.Leaf
	term  uint64        // the term of the current sender
	abort func()        // aborts the current transfer
	done  chan struct{} // closed when the current transfer ends; nil if there is none
}

// acquire takes the slot until release is called. If a sender with a lower term holds it, acquire aborts that transfer
// and waits for it to end; if any other sender does, ok is false. abort must abort the caller's own transfer.
func (r *receiveSlot) acquire(term uint64, abort func()) (release func(), ok bool) {
	r.Lock()
	defer r.Unlock()
	for r.done != nil {
		if term <= r.term {
			return nil, false
		}
		abortCurrent, done := r.abort, r.done
		r.Unlock()
		abortCurrent() // closing a connection takes locks
		<-done
		r.Lock()
	}
	done := make(chan struct{})
	r.term, r.abort, r.done = term, abort, done
	return func() {
		r.Lock()
		defer r.Unlock()
		r.done = nil
		close(done)
	}, true
}

// ServeSnapshot handles the receiving end of a connection from a SnapshotDialer. It receives and installs the snapshot
// or serves a repair, logs any failure and closes the connection. Closing the group aborts it.
func (g *Group) ServeSnapshot(conn io.ReadWriteCloser) {
	defer conn.Close()
	if !g.beginTask() {
		return
	}
	defer g.tasks.Done()
	watch := newStallWatch(g.context, g.opts.Timeouts.Stall)
	defer watch.end()
	watched := watch.attach(conn)
	from := bufio.NewReader(watched)
	switch version, err := from.Peek(1); {
	case err != nil:
	case version[0] == repairVersion:
		if err := g.serveRepair(watch, from, watched); err != nil && watch.Err() == nil {
			g.opts.Logger.Warn("failed to send records to a damaged replica", "shard", g.opts.Group, "error", err)
		}
	case version[0] == entriesVersion:
		if err := g.serveEntries(from, watched); err != nil && watch.Err() == nil {
			g.opts.Logger.Warn("failed to send log entries to a damaged replica", "shard", g.opts.Group, "error", err)
		}
	default:
		o, err := readOffer(from)
		if err == nil {
			err = g.receiveSnapshot(from, watched, o)
		}
		if err != nil {
			g.opts.Logger.Warn("failed to receive a snapshot", "shard", g.opts.Group, "index", o.index, "error", watch.explain(err))
		}
	}
}

// beginTask registers the calling goroutine as one that Close waits for; the caller must then call tasks.Done. It
// returns false if the group is closing.
func (g *Group) beginTask() bool {
	g.restartMu.Lock()
	defer g.restartMu.Unlock()
	if g.context.Err() != nil {
		return false
	}
	g.tasks.Add(1)
	return true
}

// receiveSnapshot replies to an offer and, if the snapshot is needed, stages and installs it and replies with the
// result. If staging fails it sends no reply, because the sender may still be writing.
func (g *Group) receiveSnapshot(from *bufio.Reader, conn watchedConn, o offer) error {
	if o.shard != g.opts.Group {
		return failedReply(fmt.Errorf("a snapshot of shard %d was sent to shard %d", o.shard, g.opts.Group)).write(conn)
	}
	if g.areFilesArriving() {
		return failedReply(errInstallInProgress).write(conn)
	}
	release, ok := g.receiveSlot.acquire(o.term, func() { _ = conn.Close() })
	if !ok {
		return failedReply(errInstallInProgress).write(conn)
	}
	defer release()
	v := g.evaluateOffer(o)
	if g.files.received.Load() {
		v = failedReply(errReopening)
	} else if v.kind == replySend && g.asksForFiles() {
		v.reason = store.TransferMagic
	}
	if err := v.write(conn); err != nil || v.kind != replySend {
		return err
	}
	g.isCopying.Store(true)
	defer g.isCopying.Store(false)
	g.copyBegun.Store(int64(g.opts.Uptime()))
	first, err := from.Peek(1)
	if err == io.EOF { // the sender has decided against a copy
		return nil
	} else if err != nil {
		return err
	}
	if v.reason == store.TransferMagic && first[0] == v.reason[0] {
		return g.receiveFiles(from, conn, o)
	}
	g.discardFiles()
	g.files.receiveRecords.Store(false)
	staged, err := g.opts.Engine.Stage(from)
	if aof.IsNoSpace(err) {
		g.opts.OnSnapshotNoSpace(o.index, o.termAtIndex)
	}
	if err != nil {
		return err
	}
	if h := staged.Header(); h.Index != o.index || h.Term != o.termAtIndex {
		err := fmt.Errorf("the snapshot is at index %d, term %d, but index %d, term %d was offered", h.Index, h.Term, o.index, o.termAtIndex)
		return errors.Join(err, staged.Discard())
	}
	conn.watch.pause() // the remaining steps do not depend on the sender
	v = g.installSnapshot(conn.watch, o, staged)
	err = staged.Discard()
	if v.kind == replyFailed {
		err = errors.Join(errors.New(v.reason), err)
	}
	return errors.Join(err, v.write(conn))
}

// evaluateOffer compares an offer with the persisted term, the store and the log. The reply rejects a stale sender,
// states that this replica already has the entries, or requests the snapshot.
func (g *Group) evaluateOffer(o offer) offerReply {
	term, err := stableUint64(g.opts.Stable, keyCurrentTerm)
	if err != nil {
		return failedReply(err)
	}
	if o.term < term {
		return offerReply{kind: replyStaleTerm, term: term}
	}
	if err := g.checkLeaderEntry(o.term, o.index, o.termAtIndex); err != nil {
		return failedReply(err)
	}
	durable, _, _, _, ok := g.opts.Engine.Durable()
	if ok && durable >= o.index {
		return offerReply{kind: replyHave, term: o.term, index: durable}
	}
	switch termInLog, err := g.TermAt(o.index); {
	case err == nil && termInLog == o.termAtIndex:
		return offerReply{kind: replyHave, term: o.term, index: o.index}
	case err != nil && !errors.Is(err, raft.ErrLogNotFound):
		return failedReply(err)
	}
	if g.IsDamaged() { // its checkpoint may be of no use
		durable = 0
	}
	return offerReply{kind: replySend, term: o.term, index: durable}
}

// installSnapshot aborts open exports and restarts Raft, replacing the store with the staged snapshot while Raft is
// stopped. It returns the reply for the sender.
func (g *Group) installSnapshot(ctx context.Context, o offer, staged StagedCheckpoint) offerReply {
	var v offerReply
	err := g.restartForInstall(ctx, func(ctx context.Context, old *instance) (pace *applyPacer, _ error) {
		if v = g.replaceStore(ctx, old, o, staged); v.kind == replyHave {
			pace = g.newApplyPacer()
		}
		return pace, nil
	})
	if err != nil {
		return failedReply(err)
	}
	return v
}

// restartForInstall aborts open exports and restarts Raft. install runs while Raft is stopped, within Timeouts.Drain.
func (g *Group) restartForInstall(ctx context.Context, install func(ctx context.Context, old *instance) (*applyPacer, error)) error {
	g.restartMu.Lock()
	defer g.restartMu.Unlock()
	if g.context.Err() != nil {
		return ErrClosed
	}
	ctx, cancel := context.WithTimeout(ctx, g.opts.Timeouts.Drain)
	defer cancel()
	g.renewExports()
	return g.restart(ctx, func(old *instance) (*applyPacer, error) { return install(ctx, old) })
}

// replaceStore evaluates the offer again, persists its term, and installs the staged snapshot if it is still needed.
// Raft must be stopped.
func (g *Group) replaceStore(ctx context.Context, old *instance, o offer, staged StagedCheckpoint) offerReply {
	v := g.evaluateOffer(o)
	if v.kind == replyStaleTerm || v.kind == replyFailed {
		return v
	}
	if err := raiseTerm(g.stable, o.term); err != nil {
		return failedReply(err)
	}
	if v.kind == replyHave {
		return v
	}
	if err := g.installStore(ctx, old, staged.Install); err != nil {
		return failedReply(err)
	}
	g.markIntact()
	g.opts.Logger.Info("a snapshot has been installed", "shard", g.opts.Group, "index", o.index, "term", o.termAtIndex)
	return offerReply{kind: replyHave, term: o.term, index: o.index}
}

// installStore calls install, which replaces or patches the store. Raft must be stopped. A failure after the store has changed is fatal.
func (g *Group) installStore(ctx context.Context, old *instance, install func(context.Context) error) error {
	if old.fsm.applyFailed && !g.damage.isHalted() {
		return errors.New("this replica has stopped applying entries")
	}
	before := g.durableIndex()
	if err := install(ctx); err != nil {
		if g.durableIndex() != before {
			g.opts.Fatal(fmt.Errorf("shard %d: a new checkpoint is in the store but cannot be used: %w", g.opts.Group, err))
		}
		return err
	}
	old.fsm.applyFailed = false
	return nil
}
