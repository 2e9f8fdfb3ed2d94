package backup

import (
	"cmp"
	"slices"
)

// Backups and restore points have one order: that of their positions in the logs. If no shard has logged anything between two
// of them, the version of the cluster metadata decides, which is a position in the meta group's log. Dates only break the
// remaining ties, because they come from clocks that may have been wrong.

// comparePositions orders positions by term, then by index.
func comparePositions(p, q Position) int {
	return cmp.Or(cmp.Compare(p.Term, q.Term), cmp.Compare(p.Index, q.Index))
}

// compareCuts orders two consistent cuts by the lowest shard in which they differ. Shard IDs only rise, so of two cuts that
// agree in all common shards, the one with the highest ID is the later.
func compareCuts(a, b map[uint32]Position) int {
	var deciding, lastOfA, lastOfB uint32
	for shard, at := range a {
		lastOfA = max(lastOfA, shard)
		if other, common := b[shard]; common && other != at && (deciding == 0 || shard < deciding) {
			deciding = shard
		}
	}
	for shard := range b {
		lastOfB = max(lastOfB, shard)
	}
	return cmp.Or(comparePositions(a[deciding], b[deciding]), cmp.Compare(lastOfA, lastOfB))
}

// compareRestorePoints orders two restore points of a cluster.
func compareRestorePoints(a, b *RestorePoint) int {
	return cmp.Or(compareCuts(a.Shards, b.Shards), cmp.Compare(a.Version, b.Version), cmp.Compare(a.Time, b.Time))
}

// snapshots returns the positions of the backup's snapshots, with its metadata version and start time.
func (m *Manifest) snapshots() *RestorePoint {
	point := &RestorePoint{Time: m.Begun, Version: m.Metadata.Version, Shards: map[uint32]Position{}}
	for _, s := range m.Shards {
		point.Shards[s.ID] = Position{Index: s.Index, Term: s.Term}
	}
	return point
}

// sortByPosition reorders one cluster's backups, which are sorted by name. Backups without a manifest keep their indexes in the
// list.
func sortByPosition(list []*Backup) {
	readable := slices.DeleteFunc(slices.Clone(list), func(b *Backup) bool { return b.Manifest == nil })
	positions := map[*Backup]*RestorePoint{}
	for _, b := range readable {
		positions[b] = b.Manifest.snapshots()
	}
	slices.SortStableFunc(readable, func(a, b *Backup) int { return compareRestorePoints(positions[a], positions[b]) })
	next := 0
	for i, b := range list {
		if b.Manifest != nil {
			list[i] = readable[next]
			next++
		}
	}
}

// follows reports whether the restore point is at or after all snapshots of a backup, if both are on the trunk. A term of 0 matches any.
func (m *RestorePoint) follows(b *Manifest) bool {
	for shard, at := range m.Shards {
		if start := b.startOf(shard); b.hasRemoved(shard) || start.Index > at.Index || start.Term > at.Term && at.Term != 0 {
			return false
		}
	}
	return true
}

// precedes reports whether the restore point is before one of the positions.
func (m *RestorePoint) precedes(positions map[uint32]Position) bool {
	for shard, at := range m.Shards {
		if p := positions[shard]; at.Index < p.Index && at.Term <= p.Term {
			return true
		}
	}
	return false
}

// supersedes reports whether the restore point, which follows a backup, has users that are at least as recent as the backup's.
func (m *RestorePoint) supersedes(b *Manifest) bool {
	if m.Version != 0 {
		return m.Version >= b.Metadata.Version
	}
	return compareCuts(m.Shards, b.snapshots().Shards) > 0 || m.Time >= b.Ended // releases before 0.10.0 store no version
}
