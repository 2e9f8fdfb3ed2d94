package backup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"time"

	"github.com/larder-db/larder/snapshot"
)

// A plan starts from an intact backup, and skips those that are damaged or unreadable. That is safe only if the archived log
// leads at least as far as they do. This file proves that, or fails.

// Warnings returns what the user should know although the plan can be run.
func (p *Plan) Warnings() []string { return p.warnings }

func (p *Plan) warn(format string, args ...any) {
	p.warnings = append(p.warnings, fmt.Sprintf(format, args...))
}

// checkSkipped returns an error if a faulty backup may have writes that belong to the target, and that the plan lacks.
func (h *History) checkSkipped(ctx context.Context, p *Plan, q request) error {
	if q.Backup != "" || q.Index > 0 || q.restorePoint != nil { // the user has chosen the backup, or the cuts are exact
		return nil
	}
	later, err := h.findLaterBackups(ctx, p, q)
	if err != nil || len(later) == 0 {
		return err
	}
	return fmt.Errorf("%w\ncorrect that and try again, or accept older data: %s", p.skipError(later[0]), p.olderTargets(later[0]))
}

// findLaterBackups returns the faulty backups that may have writes which the plan lacks, newest first. It warns of the other faulty ones.
func (h *History) findLaterBackups(ctx context.Context, p *Plan, q request) (later []*Backup, err error) {
	for _, b := range slices.Backward(h.Backups) {
		if !b.isFaulty() || q.at != nil && q.at.date <= p.safeUntil(b) {
			continue
		}
		cut, isKnown := b.findCut(ctx)
		if q.shard != 0 {
			maps.DeleteFunc(cut, func(shard uint32, _ Position) bool { return shard != q.shard })
		}
		switch {
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case isKnown && compareCuts(cut, p.Backup.Manifest.snapshots().Shards) < 0:
		case isKnown && h.reaches(p, cut, q):
			p.warn("backup %s is not used, but the restore has all its writes: %v", b.Name, b.Fault)
		case !isKnown && b.latestStart() < p.Backup.Manifest.Begun:
			p.warn("backup %s is not used, and is older by its date: %v", b.Name, b.Fault)
		default:
			later = append(later, b)
		}
	}
	return later, nil
}

// skipError returns the error for a result of findLaterBackups.
func (p *Plan) skipError(b *Backup) error {
	return fmt.Errorf("backup %s cannot be restored, and may have later writes than backup %s and the archived log: %w", b.Name, p.Backup.Name, b.Fault)
}

// isFaulty reports whether the backup was completed and has not expired, but cannot be used.
func (b *Backup) isFaulty() bool {
	return !b.Whole() && b.Ended.IsZero() && !errors.Is(b.Fault, ErrUnfinished)
}

// latestStart returns the last millisecond in which the backup may have begun, judging by its name.
func (b *Backup) latestStart() int64 {
	return b.startTime().Truncate(time.Second).Add(time.Second).UnixMilli() - 1
}

// safeUntil returns the latest date that the plan can restore without regard to a skipped backup.
func (p *Plan) safeUntil(skipped *Backup) int64 { return min(p.Clock(), skipped.latestStart()) }

// olderTargets describes the options that restore the plan's data in spite of a skipped backup.
func (p *Plan) olderTargets(skipped *Backup) string {
	options := "--backup " + p.Backup.Name
	if slices.ContainsFunc(p.Shards, func(s ShardPlan) bool { return s.lastIndex() > max(s.State.Index, s.State.RestorePoint.Index) }) {
		options += fmt.Sprintf(" --at %q", Moment(p.Clock()))
	}
	return fmt.Sprintf("larder restore %s, or restore-at %q", options, Moment(p.safeUntil(skipped)))
}

// reaches reports whether the plan includes a cut, as far as that precedes the target.
func (h *History) reaches(p *Plan, cut map[uint32]Position, q request) bool {
	planned := map[uint32]ShardPlan{}
	for _, s := range p.Shards {
		planned[s.State.ID] = s
		if _, has := cut[s.State.ID]; !has && s.State.HasSnapshot() && s.Newest { // the log ends before the shard's removal
			return false
		}
	}
	for shard, at := range cut {
		if h.chainOf(shard).abandons(at) {
			continue
		}
		_, r, err := h.newShardPlan(p.Backup.Manifest, shard, at.Index)
		if err != nil {
			return false
		}
		end := r.last
		if s, isPlanned := planned[shard]; isPlanned {
			if q.at != nil && !s.Newest { // the log continues after the target
				continue
			}
			end = s.End()
		}
		if comparePositions(end, at) < 0 {
			return false
		}
	}
	return true
}

// findCut returns the last entry that a faulty backup has of each shard. Without a manifest, the headers of its snapshots and the
// names of its log chunks tell.
func (b *Backup) findCut(ctx context.Context) (cut map[uint32]Position, isKnown bool) {
	cut = map[uint32]Position{}
	extend := func(shard uint32, at Position) {
		if comparePositions(at, cut[shard]) > 0 {
			cut[shard] = at
		}
	}
	if b.Manifest != nil {
		for _, s := range b.Manifest.Shards {
			extend(s.ID, Position{Index: s.Index, Term: s.Term})
			extend(s.ID, s.RestorePoint)
		}
		return cut, true
	}
	for name := range b.objects {
		shard, isShard := parseShardDir(path.Base(path.Dir(name)))
		if !isShard {
			continue
		}
		if _, seen := cut[shard]; !seen {
			at, err := b.readSnapshotPosition(ctx, shard)
			if err != nil {
				return nil, false
			}
			cut[shard] = at
		}
		if chunk, isChunk := parseChunkName(b.Cluster, shard, path.Base(name)); isChunk {
			extend(shard, chunk.lastPosition())
		}
	}
	return cut, len(cut) > 0
}

// readSnapshotPosition reads the last entry of a shard's snapshot from its header, which has its own checksum.
func (b *Backup) readSnapshotPosition(ctx context.Context, shard uint32) (Position, error) {
	name := partName(backupDir(b.Cluster, b.Name), shard, 0)
	object, err := b.location.bucket.get(ctx, name, nil)
	if err != nil {
		return Position{}, err
	}
	content, err := b.location.keys.decrypt(name, object)
	if err != nil {
		return Position{}, err
	}
	r, err := snapshot.NewReader(content)
	if err != nil {
		return Position{}, err
	}
	defer r.Close()
	return Position{Index: r.Header().Index, Term: r.Header().Term}, nil
}
