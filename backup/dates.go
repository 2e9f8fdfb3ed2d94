package backup

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"
)

// Corrections do not explain every wrong date. Releases before 0.9.0 logged none, a clock that jumps ahead while the cluster is down
// needs none, and a backup may be dated by another machine. This file finds dates that the log's order or another clock contradicts.

// dateTolerance is by how much a date may contradict the order of the log, or another clock.
const dateTolerance = 2 * time.Minute

// IsDatedAfter reports whether the backup claims to have begun well after now, so that its clock or the caller's is wrong.
func (b *Backup) IsDatedAfter(now time.Time) bool { return b.startTime().Sub(now) > dateTolerance }

// earliestStoreTime is before the first release. An earlier time of an object was lost in a copy.
var earliestStoreTime = time.Date(2025, 1, 1, 0, 0, 0, 0, time.UTC)

// isPostdated reports whether a chunk with this clock was stored before its entries claim to have been written.
func isPostdated(clock int64, o Object) bool {
	return o.Stored.After(earliestStoreTime) && time.UnixMilli(clock).Sub(o.Stored) > dateTolerance
}

// errWrongClock means that the timestamps of log entries do not tell whether those precede the target.
var errWrongClock = errors.New("the shard's clock was wrong")

// checkDates returns an error if the log after a snapshot, cut by its timestamps, may not be the state of the target's time.
func (h *History) checkDates(base *Shard, r *run, t Target, cut Cut) error {
	at, trusted := t.At.UnixMilli(), base.Clock
	if cut.EraFirst != 0 || t.At.After(t.Now) { // the cluster's clock need not agree with the caller's
		t.Now = time.Time{}
	}
	for _, e := range h.clockErrors[base.ID] {
		if e.Last > base.Index && e.From <= at && at < e.To {
			return fmt.Errorf("%w: it differed from the wall clock by %v in entries %d to %d; specify a time before %s or after %s, an index or a restore point",
				errWrongClock, millis(e.Offset).Round(time.Second), e.First, e.Last, Moment(e.From), Moment(e.To))
		}
	}
	if cut.Until != at || t.Choice != 0 { // a correction or the user has settled which clock counts
		return nil
	}
	for i, c := range r.log {
		switch {
		case cut.EraEnd != 0 && c.Last >= cut.EraEnd:
			return nil
		case c.Last <= base.Index || c.Last < cut.EraFirst:
		case c.Clock <= at:
			trusted = max(trusted, c.Clock)
		case trusted == at:
			return nil
		default:
			if why := h.contradiction(&c, r.log[i+1:], t.Now, cmp.Or(cut.EraEnd, math.MaxUint64)); why != "" {
				return fmt.Errorf("%w: entries %d to %d are dated %s, %s; specify a time up to %s or after a later backup, an index or a restore point",
					errWrongClock, c.First, c.Last, Moment(c.Clock), why, Moment(trusted))
			}
			return nil
		}
	}
	return nil
}

// contradiction returns why a chunk's clock must have been ahead, or "". later has the listed chunks after it. now may be zero.
// Entries from the index eraEnd on have another offset, and prove nothing.
func (h *History) contradiction(c *LogChunk, later []LogChunk, now time.Time, eraEnd uint64) string {
	earliest := c.Clock - dateTolerance.Milliseconds()
	switch {
	case !now.IsZero() && now.UnixMilli() < earliest:
		return "which is in the future"
	case c.postdated:
		return "which is after they were stored"
	case slices.ContainsFunc(later, func(l LogChunk) bool { return l.Last < eraEnd && l.Clock < earliest }),
		slices.ContainsFunc(h.Backups, func(b *Backup) bool {
			return b.Manifest != nil && slices.ContainsFunc(b.Manifest.Shards, func(s Shard) bool {
				return s.ID == c.Shard && s.Index >= c.Last && s.Index < eraEnd && s.Term >= c.Term && s.Clock < earliest
			})
		}):
		return "which is after the dates of later entries"
	}
	return ""
}

// plausibleUntil returns the cluster time after which the log of one of a backup's shards has dates that later entries or the bucket
// contradict. It is -never if the backup has such a date itself. limited is false if there are none.
func (h *History) plausibleUntil(b *Backup) (until int64, limited bool) {
	until = math.MaxInt64
	for i := range b.Manifest.Shards {
		base := &b.Manifest.Shards[i]
		r := h.runOf(base)
		if r == nil || slices.ContainsFunc(h.corrections[base.ID], func(c correction) bool { return c.index > base.Index }) { // that explains the dates
			continue
		}
		earliest, nextIsWrong := int64(math.MaxInt64), false
		for _, c := range slices.Backward(r.log) {
			if c.Last <= base.Index {
				break
			}
			isWrong := c.postdated || c.Clock-dateTolerance.Milliseconds() > earliest
			if nextIsWrong && !isWrong {
				until = min(until, h.timeline.clusterTime(base.ID, c.Last, c.Clock))
			}
			earliest, nextIsWrong = min(earliest, c.Clock), isWrong
		}
		if base.Clock-dateTolerance.Milliseconds() > earliest {
			return -never, true
		} else if nextIsWrong {
			until = min(until, h.timeline.clusterTime(base.ID, base.Index, base.Clock))
		}
	}
	return until, until != math.MaxInt64
}
