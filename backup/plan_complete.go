package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// ErrIncomplete means that the stored log ends before the target. The error names the target that accepts the older state.
var ErrIncomplete = errors.New("the restore would lack writes")

// checkComplete returns an error unless a plan for a date, or for the newest state, has all writes up to that target.
func (h *History) checkComplete(ctx context.Context, p *Plan, q request) error {
	if q.isBackupAlone() || q.Index > 0 || q.restorePoint != nil {
		return nil
	}
	end, why := h.findEarlyEnd(p, q)
	if why == "" && q.at != nil && q.Choice == 0 { // a choice has been described to the user
		var err error
		if end, why, err = h.findEndBefore(ctx, p, q.at.date); err != nil {
			return err
		}
	}
	if why == "" {
		return nil
	}
	options := fmt.Sprintf("larder restore --at %q, or restore-at %[1]q", Moment(end))
	if end < p.Backup.Manifest.lastClock() {
		options = "larder restore --backup " + p.Backup.Name
	}
	return fmt.Errorf("%s: %w: %w: %s\nif this location is a copy, complete it and try again; otherwise accept the older state: %s",
		q.Target, ErrNoMoment, ErrIncomplete, why, options)
}

// findEarlyEnd returns the date up to which all shards of a plan can be restored, with the reason, if a hole ends one of them before
// the target.
func (h *History) findEarlyEnd(p *Plan, q request) (date int64, why string) {
	earliest := instant{time: never}
	lacksLog := p.anchor.missed != nil || slices.ContainsFunc(h.shardsFrom(p.Backup.Manifest), func(shard uint32) bool {
		r := h.runOf(&Shard{ID: shard})
		return shard > p.Backup.Manifest.lastShard() && r != nil && !r.isComplete
	})
	for _, s := range p.Shards {
		id, reason := s.State.ID, ""
		end := h.timeline.instantOf(id, s.End().Index, s.Clock)
		switch r := h.runOf(s.State); {
		case s.EndsBefore != 0 && lacksLog:
			reason = fmt.Sprintf("the other side of migration %d is missing from the stored log", s.EndsBefore)
		case q.at == nil && !r.isComplete: // cutAtTime has checked a date
			end, reason = h.endOf(id, r), fmt.Sprintf("the log has a gap after entry %d", r.last.Index)
		}
		if reason != "" && end.time < earliest.time {
			earliest, why = end, fmt.Sprintf("shard %d can be restored only up to %s, because %s", id, Moment(end.date), reason)
		}
	}
	return earliest.date, why
}

// findEndBefore returns the last date at which the cluster is known to have been archived, with a description, if that is before date.
// An idle cluster logs nothing, but keeps storing restore points.
func (h *History) findEndBefore(ctx context.Context, p *Plan, date int64) (end int64, why string, err error) {
	if slices.ContainsFunc(p.Shards, func(s ShardPlan) bool { return !s.Newest }) {
		return 0, "", nil
	}
	end = max(p.Clock(), p.anchor.Time, p.Backup.Manifest.Begun, p.Backup.Manifest.Marked)
	if date <= end {
		return 0, "", nil
	}
	later, err := h.location.completeTimes(ctx, h.Cluster, date, maxRestorePointTime, 1)
	if err != nil || len(later) > 0 {
		return 0, "", err
	}
	return end, "the stored history ends at " + Moment(end), nil
}
