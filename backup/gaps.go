package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"path"
	"slices"
	"strings"
)

// The archiver skips the entries that a node has truncated before their upload, and pruning deletes those after a backup that is kept
// for its own sake. Both record the range first, so that a check can tell any other hole for a lost file:
//
//	<cluster>/gaps/<shard>_<first index>_<last index>

const (
	gapsDir   = "gaps"
	gapFormat = "%d_%d_%d"

	// recordsLevel is the feature level from which all nodes record their gaps and branches.
	recordsLevel = 14
)

// Gap is a range of a shard's entries that is not stored.
type Gap struct {
	Shard    uint32
	From, To uint64
}

func (g Gap) name(clusterID string) string {
	return path.Join(clusterID, gapsDir, fmt.Sprintf(gapFormat, g.Shard, g.From, g.To))
}

// PutGap records that a range of entries is left out on purpose.
func (p *Location) PutGap(ctx context.Context, clusterID string, g Gap) error {
	return p.bucket.put(ctx, g.name(clusterID), []byte{'\n'})
}

// listGaps returns a cluster's recorded gaps.
func (p *Location) listGaps(ctx context.Context, clusterID string) (found []Gap, err error) {
	dir := path.Join(clusterID, gapsDir) + "/"
	err = p.bucket.scan(ctx, dir, "", func(o Object) bool {
		var g Gap
		if _, err := fmt.Sscanf(strings.TrimPrefix(o.Name, dir), gapFormat, &g.Shard, &g.From, &g.To); err == nil {
			found = append(found, g)
		}
		return true
	})
	return found, err
}

// joinGaps returns the union of gaps, in order.
func joinGaps(gaps []Gap) (joined []Gap) {
	for _, g := range slices.SortedFunc(slices.Values(gaps), func(a, b Gap) int {
		return cmp.Or(cmp.Compare(a.Shard, b.Shard), cmp.Compare(a.From, b.From))
	}) {
		if n := len(joined); n > 0 && joined[n-1].Shard == g.Shard && g.From <= joined[n-1].To+1 {
			joined[n-1].To = max(joined[n-1].To, g.To)
		} else {
			joined = append(joined, g)
		}
	}
	return joined
}

// mergeGaps records further gaps, and replaces the records that they extend.
func (p *Location) mergeGaps(ctx context.Context, clusterID string, gaps []Gap) error {
	if len(gaps) == 0 {
		return nil
	}
	stored, err := p.listGaps(ctx, clusterID)
	joined := joinGaps(slices.Concat(stored, gaps))
	for _, g := range joined {
		if err == nil && !slices.Contains(stored, g) {
			err = p.PutGap(ctx, clusterID, g)
		}
	}
	for _, g := range stored {
		if err == nil && !slices.Contains(joined, g) {
			err = p.bucket.remove(ctx, g.name(clusterID))
		}
	}
	return err
}

// pruneGaps deletes the records of the gaps that precede all backups.
func (p *Location) pruneGaps(ctx context.Context, clusterID string, backups []*Backup) error {
	stored, err := p.listGaps(ctx, clusterID)
	need := needsOfAll(backups)
	for _, g := range stored {
		if err == nil && g.To <= need.afterIndex[g.Shard] {
			err = p.bucket.remove(ctx, g.name(clusterID))
		}
	}
	return err
}

// Hole is a gap in a shard's archived log between two stored entries.
type Hole struct {
	Shard       uint32
	After, Next Position
	From, To    int64 // the shard's clock; To is 0 if no backup follows, which makes the later log unusable
}

// hasArchivedLog reports whether the run has chunks other than those of backups.
func (r *run) hasArchivedLog() bool {
	return slices.ContainsFunc(r.log, func(s LogChunk) bool { return s.Backup == "" })
}

// Holes returns the gaps in the archived logs, ordered by shard and position. A gap before archiving began is none.
func (h *History) Holes() []Hole {
	return h.findHoles(func(before []run, next *run) bool {
		return next.numBackups == 0 || slices.ContainsFunc(before, func(r run) bool { return r.hasArchivedLog() })
	})
}

// findHoles returns the holes that isWanted accepts, given the runs before them and the next one.
func (h *History) findHoles(isWanted func(before []run, next *run) bool) (list []Hole) {
	for shard, c := range h.chains {
		runs := c.runs
		for len(runs) > 0 && !runs[len(runs)-1].hasArchivedLog() { // the log before the last backups may still await its upload
			runs = runs[:len(runs)-1]
		}
		for i := 1; i < len(runs); i++ {
			if !runs[i].startsEmpty() && isWanted(runs[:i], &runs[i]) {
				before := &runs[i-1]
				list = append(list, Hole{Shard: shard, After: before.last, Next: runs[i].first, From: before.endClock, To: h.nextRestorable(shard, c.runs[i:])})
			}
		}
	}
	slices.SortFunc(list, func(a, b Hole) int { return cmp.Or(cmp.Compare(a.Shard, b.Shard), comparePositions(a.After, b.After)) })
	return list
}

// nextRestorable returns the first date that can be restored in some runs of a shard, or after its removal. It is 0 if there is none.
func (h *History) nextRestorable(shard uint32, runs []run) int64 {
	for i := range runs {
		switch r := &runs[i]; {
		case r.startsEmpty():
			return r.log[0].Clock
		case r.startClock > 0:
			return r.startClock
		}
	}
	if b := h.backupWithout(shard); b != nil {
		return b.Manifest.lastClock()
	}
	return 0
}

// ErrLostLog means that a part of the log was archived, and is no longer there.
var ErrLostLog = errors.New("they were archived, so files have been lost, or have not been copied yet")

// CheckHoles returns an error for each hole after an intact backup that no recorded gap explains. It needs a full History.
func (h *History) CheckHoles(ctx context.Context) error {
	gaps, err := h.location.listGaps(ctx, h.Cluster) // after the log, because a gap is recorded before it appears
	if err != nil {
		return err
	}
	gaps = joinGaps(gaps)
	holes, err := h.findHolesBeforeEmptyStarts(ctx)
	if err != nil {
		return err
	}
	var faults []error
	for _, hole := range append(holes, h.findHoles(func([]run, *run) bool { return true })...) {
		isRecorded := slices.ContainsFunc(gaps, func(g Gap) bool {
			return g.Shard == hole.Shard && g.From <= hole.After.Index+1 && hole.Next.Index <= g.To
		})
		if !isRecorded && h.recordsGapsAfter(hole.Shard, hole.After) && len(faults) < maxFaults {
			faults = append(faults, fmt.Errorf("the log of shard %d lacks entries %d to %d, written after %s: %w",
				hole.Shard, hole.After.Index+1, hole.Next.Index, Moment(hole.From), ErrLostLog))
		}
	}
	return errors.Join(faults...)
}

// findHolesBeforeEmptyStarts returns the holes between the end of a run and the last restore point before the next empty start.
func (h *History) findHolesBeforeEmptyStarts(ctx context.Context) (list []Hole, err error) {
	for _, shard := range slices.Sorted(maps.Keys(h.chains)) {
		c := h.chains[shard]
		for i := 1; i < len(c.runs); i++ {
			before, empty := &c.runs[i-1], &c.runs[i]
			if !empty.startsEmpty() {
				continue
			}
			times, err := h.location.completeTimes(ctx, h.Cluster, before.endClock, empty.log[0].Clock, math.MaxInt)
			if err != nil {
				return nil, err
			}
			for _, time := range slices.Backward(times) {
				point, err := h.points.read(ctx, time)
				if err != nil {
					return nil, err
				}
				at := point.Shards[shard]
				if at.Index == 0 || at.Index > empty.first.Index || c.abandons(at) {
					continue
				}
				if at.Index > before.last.Index {
					list = append(list, Hole{Shard: shard, After: before.last, Next: at, From: before.endClock, To: empty.log[0].Clock})
				}
				break
			}
		}
	}
	return list, nil
}

// recordsGapsAfter reports whether an intact backup up to a shard's entry shows that the cluster had reached recordsLevel.
func (h *History) recordsGapsAfter(shard uint32, at Position) bool {
	return slices.ContainsFunc(h.Backups, func(b *Backup) bool {
		if !b.Whole() || b.Manifest.FeatureLevel < recordsLevel || b.Manifest.hasRemoved(shard) {
			return false
		}
		return !h.isAbandoned(b.Manifest) && comparePositions(b.Manifest.startOf(shard).position(), at) <= 0
	})
}
