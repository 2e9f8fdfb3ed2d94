package backup

import (
	"slices"
	"time"
)

// retention has the ages of a cluster's backups. Where dates are in doubt, they count as the later ones. Times are in Unix
// milliseconds.
type retention struct {
	dates   map[*Backup]int64 // from when each intact backup counts as old
	horizon int64             // the start of the retention period
	skipped time.Duration     // Pruned.Skipped
}

// retention determines the ages of backups, which are in the order of the log. A backup is never older than the ones before it.
// One that is dated in the future has no age, and is kept for as long as its successor is no base.
func (o *PruneOptions) retention(backups []*Backup, corrections map[uint32][]correction) retention {
	r, latest := retention{dates: map[*Backup]int64{}}, int64(0)
	for _, b := range backups {
		if b.Whole() && !b.IsDatedAfter(o.Now) {
			latest = max(latest, b.Manifest.usableFrom(corrections, o.Now))
			r.dates[b] = latest
		}
	}
	at, left := o.Now.UnixMilli(), o.Keep.Milliseconds()
	for _, b := range slices.Backward(backups) {
		date, ok := r.dates[b]
		if !ok || o.MaxGap <= 0 || date >= at {
			continue
		}
		counted := min(at-date, o.MaxGap.Milliseconds())
		if counted > left {
			break
		}
		r.skipped += millis(at - date - counted)
		at, left = date, left-counted
	}
	r.horizon = at - left
	return r
}

// usableFrom returns the earliest time for which the backup counts as a base: the latest of its end time and its shards' dates, as
// they were and after all later corrections. Dates in the future are ignored.
func (m *Manifest) usableFrom(corrections map[uint32][]correction, now time.Time) int64 {
	latest := m.Ended
	for _, s := range m.Shards {
		eras := erasOf(corrections[s.ID])
		corrected := s.Clock - eras[eraIndex(eras, s.Index)].offset + eras[len(eras)-1].offset
		for _, date := range []int64{s.Clock, corrected} {
			if time.UnixMilli(date).Sub(now) <= dateTolerance {
				latest = max(latest, date)
			}
		}
	}
	return latest
}

// isOld reports whether a backup is intact and was completed before the horizon.
func (r retention) isOld(b *Backup) bool {
	date, ok := r.dates[b]
	return ok && date <= r.horizon
}

// isOldRestorePoint reports whether a named restore point was created before the horizon. base may be nil.
func (r retention) isOldRestorePoint(m *RestorePoint, base *Backup) bool {
	if base != nil && !m.follows(base.Manifest) {
		return true
	}
	for b, date := range r.dates {
		if m.follows(b.Manifest) && (!r.isOld(b) || m.Time < date-dateTolerance.Milliseconds() && b == base) {
			return false // its clock may have been behind
		}
	}
	return m.Time < r.horizon
}

// firstDate returns the earliest date that a restore point within the retention period may have. base may be nil.
func (r retention) firstDate(base *Backup, corrections map[uint32][]correction) int64 {
	dates := dateRange{r.horizon, r.horizon}
	if base != nil && base.Manifest.Ended < r.dates[base] {
		dates.extend(base.Manifest.Ended) // its clock may have been behind
	}
	for shard, list := range corrections {
		var after uint64
		if base != nil {
			after = base.Manifest.startOf(shard).Index
		}
		dates.extendOver(list, after, never)
	}
	return dates.from
}
