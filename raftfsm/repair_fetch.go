package raftfsm

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/snapshot"
)

// A damaged replica assembles a complete checkpoint next to its store, installs it atomically, and replays its own log
// from there. The log is kept, so the replica forgets nothing that it has acknowledged.
//
// The checkpoint comes from an intact replica if there is one. Otherwise all replicas, this one included, fork their
// stores and advance the forks to one index, at which their records are identical. Each sends records in order until
// it meets damage, and the next one continues after the last record received.

// repairDialTimeout limits the wait for a connection to a source.
const repairDialTimeout = 3 * time.Second

var errSourceDamaged = errors.New("it is damaged too")

// repairAttempt is one attempt to repair the replica.
type repairAttempt struct {
	group    *Group
	number   int           // of earlier attempts that failed
	readTime time.Duration // spent reading records
	sources  []*repairSource
	lastWait time.Duration // uptime of the latest opWait
}

// repairSource is a connection to a replica that has pinned a checkpoint.
type repairSource struct {
	id          raft.ServerID
	conn        io.ReadWriteCloser
	watch       *stallWatch // runs while a reply is due
	close       func()
	index, term uint64 // of the checkpoint
}

func (r *repairAttempt) countReadTime(since time.Duration) {
	r.readTime += r.group.opts.Uptime() - since
}

// run returns nil once the replica is intact.
func (r *repairAttempt) run(ctx context.Context) error {
	g := r.group
	if g.isAlone() {
		return r.verifyAlone(ctx)
	}
	if err := g.checkRepairSpace(); err != nil {
		return err
	}
	logPin := new(Export)
	g.backupPins.pinExport(logPin, 0)
	defer g.backupPins.unpinExport(logPin)
	minIndex, err := g.minRepairIndex()
	if err != nil {
		return err
	}
	peers := g.repairPeers()
	failures := []error{errors.New("no intact replica is available")}
	for _, peer := range peers {
		err := r.connect(ctx, peer, opPin, max(minIndex, g.opts.Engine.AppliedIndex()))
		if err == nil {
			err = r.replaceStore(ctx, r.sources[0], minIndex)
		}
		if r.closeSources(); err == nil {
			return nil
		}
		failures = append(failures, err)
	}
	if errors.Is(errors.Join(failures...), errCheckpointTooOld) {
		err := r.replaceFromForks(ctx, peers, minIndex)
		if err == nil {
			return nil
		}
		failures = append(failures, err)
	}
	if err := errors.Join(failures...); !errors.Is(err, errSourceDamaged) {
		return err
	}
	return r.merge(ctx, append(peers, raft.Server{ID: g.opts.ID}), minIndex)
}

// attemptsWithoutCheckpoint is the number of attempts in which a merge asks for no new checkpoints, which halted replicas
// may be unable to reach. Later attempts do, since a key that is damaged everywhere may have been deleted.
const attemptsWithoutCheckpoint = 3

// merge repairs the store from the forks of several damaged replicas. It normally uses the newest of their checkpoints,
// which all can reach. Later attempts also try older ones, in case damage stops a replica's replay before the newest.
func (r *repairAttempt) merge(ctx context.Context, replicas []raft.Server, minIndex uint64) error {
	defer r.closeSources()
	wanted := minIndex
	if r.number >= attemptsWithoutCheckpoint && !r.group.damage.isHalted() {
		wanted = max(minIndex, r.group.opts.Engine.AppliedIndex())
	}
	var failures []error
	for _, replica := range replicas {
		failures = append(failures, r.connect(ctx, replica, opFork, wanted))
	}
	if len(r.sources) < 2 {
		return errors.Join(append(failures, errors.New("too few replicas are available to combine their records"))...)
	}
	slices.SortStableFunc(r.sources, func(a, b *repairSource) int { return cmp.Compare(b.index, a.index) })
	return r.replaceStore(ctx, r.sources[r.number%(len(r.sources)-1)], minIndex)
}

// checkRepairSpace returns an error if a second store of the same size would fill the disk, and so stop the node's writes.
func (g *Group) checkRepairSpace() error {
	o := g.opts.Repair
	if o.FreeSpace == nil || o.Engine.Store().Metrics().LiveBytes <= o.FreeSpace() {
		return nil
	}
	return errors.New("the disk has no room for a second copy of the shard: free or add space; or, if the other nodes are intact, " +
		"start this node with an empty data directory and cluster-join")
}

// minRepairIndex returns the lowest index of a checkpoint from which this replica's log continues.
func (g *Group) minRepairIndex() (uint64, error) {
	first, err := g.opts.Log.FirstIndex()
	return max(first, g.damage.minIndex.Load(), 1), err
}

// dial connects to the snapshot service of a replica, which may be this one.
func (r *repairAttempt) dial(ctx context.Context, replica raft.Server) (io.ReadWriteCloser, error) {
	g := r.group
	if replica.ID == g.opts.ID {
		near, far := net.Pipe()
		g.tasks.Go(func() { g.ServeSnapshot(far) })
		return near, nil
	}
	if g.opts.DialSnapshot == nil {
		return nil, errors.New("this node has no cluster port")
	}
	ctx, cancel := context.WithTimeout(ctx, repairDialTimeout)
	defer cancel()
	return g.opts.DialSnapshot(ctx, replica.ID, replica.Address)
}

// connect makes a replica pin a checkpoint, if possible one that reaches index, and adds the replica to the sources.
func (r *repairAttempt) connect(ctx context.Context, replica raft.Server, op byte, index uint64) error {
	conn, err := r.dial(ctx, replica)
	if err != nil {
		return fmt.Errorf("replica %s: %w", replica.ID, err)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	s := &repairSource{id: replica.ID, conn: conn, watch: newStallWatch(r.group.opts.Timeouts.Stall, cancel), close: func() { cancel(nil) }}
	defer s.watch.stop()
	v, err := r.request(s, repairRequest{op: op, index: index})
	if err != nil {
		s.close()
		return fmt.Errorf("replica %s: %w", replica.ID, err)
	}
	s.index, s.term = v.index, v.term
	r.sources = append(r.sources, s)
	return nil
}

func (r *repairAttempt) closeSources() {
	for _, s := range r.sources {
		s.close()
	}
	r.sources = nil
}

// request sends a request and returns its first reply.
func (r *repairAttempt) request(s *repairSource, q repairRequest) (offerReply, error) {
	s.watch.noteProgress()
	q.shard = r.group.opts.Group
	if err := q.write(s.conn); err != nil {
		return offerReply{}, err
	}
	return r.readReply(s)
}

// readReply returns the next reply other than replyWait, or the error that the reply reports.
func (r *repairAttempt) readReply(s *repairSource) (offerReply, error) {
	for {
		v, err := readOfferReply(sourceReader{r, s})
		switch {
		case err == io.EOF:
			return v, errors.New("it has closed the connection; releases before 0.5.0 cannot be the source of a repair")
		case err == nil && v.kind == replyDamaged:
			return v, fmt.Errorf("%w: %s", errSourceDamaged, v.reason)
		case err == nil && v.kind == replyFailed:
			return v, errors.New(v.reason)
		case err != nil || v.kind != replyWait:
			return v, err
		}
	}
}

// sourceReader reads from one source, and keeps the connections to the others open.
type sourceReader struct {
	attempt *repairAttempt
	source  *repairSource
}

// Read implements io.Reader.
func (x sourceReader) Read(b []byte) (int, error) {
	r, o := x.attempt, &x.attempt.group.opts
	n, err := x.source.conn.Read(b)
	x.source.watch.noteProgress()
	if now := o.Uptime(); now-r.lastWait > o.Timeouts.Stall/keepAliveDivisor {
		r.lastWait = now
		for _, idle := range r.sources {
			if idle != x.source {
				idle.watch.noteProgress()
				_ = (&repairRequest{op: opWait}).write(idle.conn) // a failure shows at the next request
				idle.watch.stop()
			}
		}
	}
	return n, err
}

// replaceStore assembles and installs the checkpoint that base has pinned.
func (r *repairAttempt) replaceStore(ctx context.Context, base *repairSource, minIndex uint64) error {
	g := r.group
	if base.index < minIndex {
		return fmt.Errorf("replica %s: %w", base.id, errCheckpointTooOld)
	}
	if err := g.awaitLogEntry(ctx, base.index, base.term); err != nil {
		return err
	}
	a, err := snapshot.NewAssembly(g.opts.Repair.Engine, g.opts.Repair.Cluster, g.opts.Group)
	if err != nil {
		return err
	}
	if err = r.assemble(a, base); err == nil {
		err = a.Finish()
	}
	if r.closeSources(); err == nil {
		err = g.installRepair(ctx, a)
	}
	return errors.Join(err, a.Discard())
}

// logCatchUpWait is how many election timeouts a repair waits for the log to reach a source's checkpoint.
const logCatchUpWait = 5

var errLogBehind = errors.New("this replica's log has not reached the source's checkpoint yet")

// hasLogEntry reports whether the log has the entry with the given index and term.
func (g *Group) hasLogEntry(index, term uint64) bool {
	found, err := g.TermAt(index)
	return err == nil && found == term
}

// awaitLogEntry waits until replication has brought a committed entry. A checkpoint beyond the log would reset the log
// without the leader's knowledge, and the leader would search for a common entry only below it.
func (g *Group) awaitLogEntry(ctx context.Context, index, term uint64) (err error) {
	for range logCatchUpWait {
		if err = g.pollUntil(errLogBehind, func() (bool, error) { return g.hasLogEntry(index, term), ctx.Err() }); err != errLogBehind {
			break
		}
	}
	return err
}

// assemble reads parts from the sources in turn, beginning with base, until one reaches the end of the shard or none
// can add a record.
func (r *repairAttempt) assemble(a *snapshot.Assembly, base *repairSource) error {
	begun := r.group.opts.Uptime()
	var failures []error // since the last progress
	for at := slices.Index(r.sources, base); len(failures) < len(r.sources); at = (at + 1) % len(r.sources) {
		s, before := r.sources[at], bytes.Clone(a.Last())
		err := r.readPart(s, a, base)
		if err == nil {
			return nil
		}
		if a.Err() != nil || errors.Is(err, errSourceDamaged) {
			r.countReadTime(begun)
		} else {
			s.close()
		}
		begun = r.group.opts.Uptime()
		if a.Err() != nil {
			return a.Err()
		}
		if !bytes.Equal(before, a.Last()) {
			failures = nil
		}
		if failures = append(failures, fmt.Errorf("replica %s: %w", s.id, err)); a.Header() == nil {
			break // only base has the configuration at its checkpoint
		}
	}
	return errors.Join(failures...)
}

// readPart adds a source's records after those that the assembly has. It returns nil if they reach the end.
func (r *repairAttempt) readPart(s *repairSource, a *snapshot.Assembly, base *repairSource) error {
	defer s.watch.stop()
	if _, err := r.request(s, repairRequest{op: opRead, index: base.index, term: base.term, after: a.Last()}); err != nil {
		return err
	}
	if err := a.Add(sourceReader{r, s}); err != nil {
		return err
	}
	_, err := r.readReply(s)
	return err
}

// installRepair restarts Raft, and replaces the store with a finished assembly while Raft is stopped.
func (g *Group) installRepair(ctx context.Context, a *snapshot.Assembly) error {
	var result error
	err := g.restartForInstall(ctx, func(ctx context.Context, old *instance) *applyPacer {
		if result = g.installAssembly(ctx, old, a); result != nil {
			return nil
		}
		return g.newApplyPacer()
	})
	return errors.Join(err, result)
}

// installAssembly replaces the store. Raft must be stopped.
func (g *Group) installAssembly(ctx context.Context, old *instance, a *snapshot.Assembly) error {
	h := a.Header()
	if minIndex, err := g.minRepairIndex(); err != nil || h.Index < minIndex || !g.hasLogEntry(h.Index, h.Term) {
		return errors.Join(errors.New("the log was truncated during the transfer"), err)
	}
	if len(h.Configuration) == 0 {
		return errors.New("the source has sent no configuration; a fork of release 0.5.0 has none")
	}
	if old.fsm.applyFailed && !g.damage.isHalted() {
		return errors.New("this replica has stopped applying entries")
	}
	before, _, _, _, _ := g.opts.Engine.Durable()
	if err := a.Install(ctx); err != nil {
		if after, _, _, _, _ := g.opts.Engine.Durable(); after != before {
			g.opts.Fatal(fmt.Errorf("shard %d: a repaired store cannot be used: %w", g.opts.Group, err))
		}
		return err
	}
	old.fsm.applyFailed = false
	g.markIntact()
	return nil
}
