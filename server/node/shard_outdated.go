package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"syscall"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/raftfsm"
)

// A follower receives a snapshot next to its own copy of the shard. If the disk cannot hold both, the node deletes the
// replica and opens an empty one, which the leader's next attempt fills.
//
// This happens only if the replica lacks the snapshot's last entry. That entry was committed without it, so a quorum of
// other replicas has everything that it has, and it could not win an election either. The term and the vote are kept.
// Like any empty replica, the new one votes only in unanimous elections until it has caught up.

// stagingCheckBytes is how much of a snapshot is received between two checks of the free space.
const stagingCheckBytes = 256 << 10

// logPosition identifies a log entry.
type logPosition struct{ index, term uint64 }

// Stage implements raftfsm.Engine. It fails with ENOSPC shortly before the snapshot would fill the disk.
func (e dataMachine) Stage(from io.Reader) (raftfsm.StagedCheckpoint, error) {
	r := &stagingReader{from: from, node: e.shard.Node}
	staged, err := e.Engine.Stage(r)
	if err != nil && r.err != nil && !errors.Is(err, r.err) {
		err = errors.Join(r.err, err)
	}
	return staged, err
}

// stagingReader reads an incoming snapshot as long as the disk has room.
type stagingReader struct {
	from      io.Reader
	node      *Node
	unchecked int // bytes read since the last check
	err       error
}

// Read implements io.Reader.
func (r *stagingReader) Read(b []byte) (int, error) {
	if r.unchecked >= stagingCheckBytes {
		r.unchecked = 0
		if !r.node.space.MeasureSpace(r.node.config.Load()).MayReceiveSnapshot() {
			r.err = fmt.Errorf("the snapshot does not fit on the disk: %w", syscall.ENOSPC)
		}
	}
	if r.err != nil {
		return 0, r.err
	}
	n, err := r.from.Read(b)
	r.unchecked += n
	return n, err
}

// noteSnapshotTooLarge implements raftfsm.Options.OnSnapshotNoSpace.
func (sh *Shard) noteSnapshotTooLarge(index, term uint64) {
	sh.unfitSnapshot.Store(&logPosition{index, term})
}

// dropOutdatedReplicas deletes the replicas that are in the way of their own snapshots. OpenAll reopens them empty.
func (m *Member) dropOutdatedReplicas(ctx context.Context) {
	for _, sh := range m.node.Local() {
		at := sh.unfitSnapshot.Swap(nil)
		if at == nil || !sh.lacksEntry(*at) {
			continue
		}
		if _, _, _, _, hasData := sh.Engine.Durable(); !hasData {
			continue
		}
		m.node.log.Warn("the disk has no room for a snapshot next to this replica's outdated copy: deleting that copy", "shard", sh.ID)
		// The replica may have caught up from another leader's log by the time it is closed.
		if err := m.removeReplicaIf(ctx, sh, func() bool { return sh.lacksEntry(*at) }); err != nil && ctx.Err() == nil {
			m.node.log.Error("the outdated copy cannot be deleted", "shard", sh.ID, "error", err)
		}
		m.updateRouting()
	}
}

// lacksEntry reports whether the replica certainly has never stored the committed entry at the given position.
func (sh *Shard) lacksEntry(at logPosition) bool {
	last, err := sh.raftLog.LastIndex()
	if err != nil || last < at.index {
		return err == nil
	}
	var l raft.Log
	return sh.raftLog.GetLog(at.index, &l) == nil && l.Term != at.term
}
