package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/larder-db/larder/snapshot"
)

// A whole new store needs room next to the damaged one, which a full cache does not have. The replica then deletes the
// damaged store first. It keeps its log, so its vote is as safe as before, and after a crash it continues like any replica
// that has lost its store. To lose no copy that is still needed, it first reads a source's checkpoint from end to end.
//
// A store that is open is a copy of nearly all records. It is deleted only if two other replicas are intact. A damaged
// replica does not count as one, so two replicas never delete their stores while relying on each other.

// minIntactPeers is the number of intact replicas that allow the deletion of an open store.
const minIntactPeers = 2

var errNoRoom = errors.New("the disk has no room for the repair: free or add space")

// hasRoomForStore reports whether a second store of the same size would leave room for the node's writes.
func (g *Group) hasRoomForStore() bool {
	o := g.opts.Repair
	return max(o.Engine.Store().Metrics().LiveBytes, o.SetAsideBytes()) <= o.FreeSpace()
}

// checkFreeSpace returns errNoRoom if a repair has used up its room.
func (g *Group) checkFreeSpace() error {
	if g.opts.Repair.FreeSpace() <= 0 {
		return errNoRoom
	}
	return nil
}

// spaceCheckBytes is how much of a snapshot is received between two checks of the free space.
const spaceCheckBytes = 256 << 10

// spaceLimitedReader reads a snapshot as long as the disk has room.
type spaceLimitedReader struct {
	from      io.Reader
	group     *Group
	unchecked int
	err       error
}

// Read implements io.Reader.
func (r *spaceLimitedReader) Read(b []byte) (int, error) {
	if r.unchecked >= spaceCheckBytes {
		r.unchecked, r.err = 0, r.group.checkFreeSpace()
	}
	if r.err != nil {
		return 0, r.err
	}
	n, err := r.from.Read(b)
	r.unchecked += n
	return n, err
}

// replaceInPlace deletes the damaged store if that is safe, and then fetches a new one.
func (r *repairAttempt) replaceInPlace(ctx context.Context, minIndex uint64) error {
	g := r.group
	defer r.closeSources()
	var failures []error
	for _, peer := range g.repairPeers() {
		failures = append(failures, r.connect(ctx, peer, opPin, max(minIndex, g.opts.Engine.AppliedIndex())))
	}
	_, _, _, _, isOpen := g.opts.Engine.Durable()
	switch {
	case isOpen && (g.checkFreeSpace() != nil || StoredMembership(g.opts.Stable) < HasLearners):
		return errNoRoom
	case len(r.sources) == 0 || isOpen && len(r.sources) < minIntactPeers:
		return errors.Join(append(failures, fmt.Errorf("%w; too few other replicas are intact to delete the damaged store first", errNoRoom))...)
	}
	source := r.sources[r.number%len(r.sources)]
	for _, s := range r.sources {
		if s != source {
			s.close()
		}
	}
	r.sources = []*repairSource{source}
	if err := r.verifySource(ctx, source, minIndex); err != nil {
		return fmt.Errorf("replica %s: %w", source.id, err)
	}
	g.opts.Logger.Warn("the disk has no room for a second copy of the shard: deleting the damaged store, of which an intact copy has been verified",
		"shard", g.opts.Group, "copy_on", source.id)
	g.opts.Repair.DeleteSetAside()
	if isOpen {
		if err := g.clearStore(ctx); err != nil {
			return err
		}
		_ = g.pollUntil(1, errNoRoom, func() (bool, error) { // the files are removed in the background
			return g.opts.Repair.Engine.Store().Metrics().DiskBytes < spaceCheckBytes, nil
		})
	}
	return r.replaceStore(ctx, source, minIndex)
}

// verifySource reads a source's whole checkpoint, and returns nil if it is intact and this replica can continue from it.
func (r *repairAttempt) verifySource(ctx context.Context, s *repairSource, minIndex uint64) error {
	if s.index < minIndex {
		return errCheckpointTooOld
	}
	if err := r.group.awaitLogEntry(ctx, s.index, s.term); err != nil {
		return err
	}
	defer s.conn.watch.pause()
	return r.timed(func() error {
		return r.stream(s, repairRequest{op: opRead, index: s.index, term: s.term}, func(from io.Reader) error {
			_, _, err := snapshot.Verify(from)
			return err
		})
	})
}

// clearStore empties the store, and leaves the replica halted.
func (g *Group) clearStore(ctx context.Context) error {
	return g.restartForInstall(ctx, func(ctx context.Context, _ *instance) (*applyPacer, error) {
		g.damage.failed.Store(nil)
		g.halt(errDamaged)
		return nil, g.opts.Repair.Engine.Clear(ctx)
	})
}
