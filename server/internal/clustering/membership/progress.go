package membership

import (
	"context"
	"maps"
	"math"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// A snapshot of a running member's volume has its current generation, and looks like the result of a power failure. To tell the two
// apart, the member counts steps in its data directory while it applies entries. Its probes report the count once that is durable,
// and their receivers save it. Only one process reports steps in a generation: the one whose start the cluster has accepted.

// stepInterval is the time between two steps, and between two writes of the peers' progress.
const stepInterval = 10 * time.Second

// progressTracker is safe for concurrent use.
type progressTracker struct {
	mu struct {
		lock.Leaf
		atStart   control.Progress // of the data directory
		reporting control.Progress // zero until this process has taken a step
		peers     map[metadata.NodeID]control.Progress
	}
}

// reset starts over with the state of a data directory.
func (t *progressTracker) reset(s *datadir.MemberState) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.atStart = control.Progress{Generation: s.Generation, Steps: s.Steps}
	t.mu.peers = map[metadata.NodeID]control.Progress{}
	maps.Copy(t.mu.peers, s.PeerProgress)
}

// stepsIn returns the most steps that a peer can have recorded for this node in a generation, unless the volume was rolled back. There
// is a limit only for the generation that the data directory had at the start, and only if this process does not continue that.
func (t *progressTracker) stepsIn(generation int64) int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	continues := t.mu.reporting.Steps > 0 && t.mu.reporting.Generation == generation
	if continues || generation != t.mu.atStart.Generation {
		return math.MaxInt32
	}
	return t.mu.atStart.Steps
}

// of returns the last progress that a peer has reported.
func (t *progressTracker) of(id metadata.NodeID) control.Progress {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.peers[id]
}

// keepOnly forgets all nodes but the members, and returns a copy of the rest.
func (t *progressTracker) keepOnly(members map[metadata.NodeID]string) map[metadata.NodeID]control.Progress {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.mu.peers, func(id metadata.NodeID, _ control.Progress) bool { return members[id] == "" })
	return maps.Clone(t.mu.peers)
}

func (t *progressTracker) report(p control.Progress) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.reporting = p
}

// reportedProgress implements control.Client.Progress.
func (m *Member) reportedProgress() control.Progress {
	m.progress.mu.Lock()
	defer m.progress.mu.Unlock()
	return m.progress.mu.reporting
}

// notePeerProgress implements control.Options.Progressed.
func (m *Member) notePeerProgress(from metadata.NodeID, p control.Progress) {
	if m.state.Load().Peers[from] == "" {
		return
	}
	m.progress.mu.Lock()
	defer m.progress.mu.Unlock()
	m.progress.mu.peers[from] = p
}

// recordProgress takes steps and saves those of the peers, until ctx ends. The cluster must have accepted this start. An idle cluster
// causes no writes.
func (m *Member) recordProgress(ctx context.Context) {
	defer m.node.RenewOriginal() // for the entries since the last step
	var lastApplied uint64
	for range background.Every(ctx, stepInterval, nil) {
		var applied uint64
		for _, sh := range m.node.Shards() {
			applied += sh.Engine.AppliedIndex()
		}
		saved := m.state.Load()
		peers := m.progress.keepOnly(saved.Peers)
		hasAdvanced := applied != lastApplied && len(saved.Peers) > 0
		if !hasAdvanced && maps.Equal(peers, saved.PeerProgress) {
			continue
		}
		isSaved := m.updateState(func(s *datadir.MemberState) {
			s.PeerProgress = peers
			if hasAdvanced {
				s.Steps++
			}
		})
		if isSaved && hasAdvanced {
			m.node.RenewOriginal()
			lastApplied, saved = applied, m.state.Load()
			m.progress.report(control.Progress{Generation: saved.Generation, Steps: saved.Steps})
		}
	}
}
