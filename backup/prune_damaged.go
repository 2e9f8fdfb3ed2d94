package backup

import (
	"slices"
	"time"
)

// A faulty proxy or cache can return wrong content several times in a row. Pruning therefore never relies on a damaged backup,
// and never deletes more because of one. Such a backup still expires once an intact one has taken its place.

// isDamaged reports whether the backup's manifest is corrupt, or disagrees with the listing.
func (b *Backup) isDamaged() bool { return resultOf(b.Fault) == objectDamaged && b.Ended.IsZero() }

// hasDamagedManifest reports whether the backup's positions are unknown because of damage. It may have expired.
func (b *Backup) hasDamagedManifest() bool {
	return b.Manifest == nil && resultOf(b.Fault) == objectDamaged
}

// damagedAfter returns the damaged backups that follow one, or all of them if that is nil.
func damagedAfter(backups []*Backup, b *Backup) []*Backup {
	later := slices.Clone(backups[slices.Index(backups, b)+1:])
	return slices.DeleteFunc(later, func(b *Backup) bool { return !b.isDamaged() })
}

// possibleBases returns the baseBackup of a restore point, and the damaged backups that may lie between them.
func (h *History) possibleBases(m *RestorePoint) (list []*Backup) {
	base := h.baseBackup(m)
	if base != nil {
		list = append(list, base)
	}
	for _, b := range damagedAfter(h.Backups, base) {
		if b.Manifest != nil && m.follows(b.Manifest) || b.Manifest == nil && b.startTime().Sub(time.UnixMilli(m.Time)) <= dateTolerance {
			list = append(list, b)
		}
	}
	return list
}
