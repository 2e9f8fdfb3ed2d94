package plan

import (
	"cmp"
	"maps"
	"slices"

	"github.com/larder-db/larder/cluster/metadata"
)

// promoteReaders moves votes to non-voting replicas where that makes a shard safer. No data has to move.
func (w *planning) promoteReaders() {
	for i := range w.d.Shards {
		s := &w.d.Shards[i]
		voters := w.d.VotersIn(s)
		if voters == len(s.Replicas) || !s.Born || s.Pinned || w.d.ActiveMove(s.ID) != nil {
			continue
		}
		for w.swapVoter(s.Replicas, voters) {
		}
	}
}

// swapVoter exchanges one voter for a better non-voter, and reports whether it found one. Each exchange reduces the
// voters that are not up, or else those on read-only nodes, or else evens out the zones, so repeated calls terminate.
func (w *planning) swapVoter(replicas []metadata.NodeID, voters int) bool {
	for from := voters - 1; from >= 0; from-- {
		for to := voters; to < len(replicas); to++ {
			if w.isUp(replicas[to]) && w.isAlive(replicas[to]) && w.shouldTakeVote(replicas[:voters], from, w.byID[replicas[to]]) {
				replicas[from], replicas[to] = replicas[to], replicas[from]
				return true
			}
		}
	}
	return false
}

// shouldTakeVote reports whether a candidate should vote instead of the voter at an index.
func (w *planning) shouldTakeVote(voters []metadata.NodeID, index int, candidate *metadata.Node) bool {
	voter := w.byID[voters[index]]
	switch {
	case !w.isUp(voter.ID):
		return w.d.ReadReplicas > 0
	case voter.ReadsOnly != candidate.ReadsOnly:
		return voter.ReadsOnly
	}
	// the first voter leads, and is not swapped for its zone
	return index > 0 && w.countInZone(voters, candidate.Zone)+2 <= w.countInZone(voters, voter.Zone)
}

// countInZone returns how many of the nodes are in a zone.
func (w *planning) countInZone(nodes []metadata.NodeID, zone string) (n int) {
	for _, id := range nodes {
		if node := w.byID[id]; node != nil && node.Zone == zone {
			n++
		}
	}
	return n
}

// mayLead reports whether a node may be the preferred leader of a shard.
func (w *planning) mayLead(id metadata.NodeID) bool {
	return w.isUp(id) && !w.byID[id].ReadsOnly && w.mismatches[id] == ""
}

// wantedReplicas returns the nodes for the replicas of each shard for which mayMove returns true. Read-only nodes are
// balanced separately: they get the read replicas, and the other nodes get the rest. Either kind substitutes for the
// other if that has too few nodes.
func (w *planning) wantedReplicas(mayMove func(*metadata.Shard) bool) map[uint32][]metadata.NodeID {
	var ordinary, readers []metadata.Node
	for _, n := range w.d.UpNodes() {
		if n.ReadsOnly {
			readers = append(readers, n)
		} else {
			ordinary = append(ordinary, n)
		}
	}
	if len(ordinary) == 0 || len(readers) == 0 {
		return newBalancer(w).run(&w.d, mayMove)
	}
	onReaders := min(len(readers), w.d.TotalReplicas()-min(len(ordinary), w.d.ReplicationFactor))
	unpinned := func(s *metadata.Shard) bool { return mayMove(s) && !s.Pinned }
	wanted := newBalancerFor(w, ordinary, w.d.TotalReplicas()-onReaders).run(&w.d, unpinned)
	for shard, nodes := range newBalancerFor(w, readers, onReaders).run(&w.d, unpinned) {
		wanted[shard] = append(wanted[shard], nodes...)
	}
	maps.Copy(wanted, newBalancer(w).run(&w.d, func(s *metadata.Shard) bool { return mayMove(s) && s.Pinned }))
	return wanted
}

// readersLast moves the nodes that only serve reads behind the other running nodes, so that they do not take the vote of a replica that moves.
func (w *planning) readersLast(replicas []metadata.NodeID) {
	if !slices.ContainsFunc(replicas, func(id metadata.NodeID) bool { return w.byID[id].ReadsOnly }) {
		return
	}
	rank := func(id metadata.NodeID) int {
		switch {
		case w.mayLead(id):
			return 0
		case w.isUp(id):
			return 1
		}
		return 2
	}
	slices.SortStableFunc(replicas, func(a, b metadata.NodeID) int { return cmp.Compare(rank(a), rank(b)) })
}
