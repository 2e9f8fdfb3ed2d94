package backup

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/larder-db/larder/engine"
)

// Corrections of a shard's clock divide its log into eras. Dates increase within an era, but may repeat in another. Each
// correction is therefore stored as an object, and a restore builds its timeline from their names (timeline.go):
//
//	<cluster>/corrections/<shard>_<index>_<steady time>_<old offset>_<new offset>

const (
	correctionsDir   = "corrections"
	correctionFormat = "%d_%d_%d_%d_%d"
)

// correction describes the first entry of an era. Times are in milliseconds.
type correction struct {
	shard                        uint32
	index                        uint64
	steady, oldOffset, newOffset int64
}

func (c correction) name(clusterID string) string {
	return path.Join(clusterID, correctionsDir, fmt.Sprintf(correctionFormat, c.shard, c.index, c.steady, c.oldOffset, c.newOffset))
}

// putCorrections stores the corrections among the entries of a log chunk.
func (p *Location) putCorrections(ctx context.Context, s LogChunk, entries []Entry) error {
	var last correction
	for _, e := range entries {
		if e.Data == nil {
			continue
		}
		h, _, err := engine.DecodeHeader(e.Data)
		if err != nil || h.Correction == 0 || last.index != 0 && h.Offset == last.newOffset { // a leader repeats it until it is applied
			continue
		}
		last = correction{s.Shard, e.Index, h.Clock - h.Offset, h.Offset - h.Correction, h.Offset}
		if err := p.bucket.put(ctx, last.name(s.Cluster), []byte{'\n'}); err != nil {
			return err
		}
	}
	return nil
}

// listCorrections returns a cluster's corrections by shard, in log order.
func (p *Location) listCorrections(ctx context.Context, clusterID string) (map[uint32][]correction, error) {
	found, dir := map[uint32][]correction{}, path.Join(clusterID, correctionsDir)+"/"
	err := p.bucket.scan(ctx, dir, "", func(o Object) bool {
		var c correction
		if _, err := fmt.Sscanf(strings.TrimPrefix(o.Name, dir), correctionFormat, &c.shard, &c.index, &c.steady, &c.oldOffset, &c.newOffset); err == nil {
			found[c.shard] = append(found[c.shard], c)
		}
		return true
	})
	for _, list := range found {
		slices.SortFunc(list, func(a, b correction) int { return cmp.Compare(a.index, b.index) })
	}
	return found, err
}

// pruneCorrections deletes the corrections that precede all backups.
func (p *Location) pruneCorrections(ctx context.Context, clusterID string, need *logNeeds) error {
	all, err := p.listCorrections(ctx, clusterID)
	for shard, list := range all {
		for _, c := range list {
			if err == nil && c.index <= need.afterIndex[shard] {
				err = p.bucket.remove(ctx, c.name(clusterID))
			}
		}
	}
	return err
}

// never is later than any time. Sums of a few such values do not overflow.
const never = 1 << 60

// era is a part of a log with one offset.
type era struct {
	first, end uint64 // like Cut.EraFirst and Cut.EraEnd
	offset     int64  // engine.Header.Offset
	from, to   int64  // steady times or, in a timeline, cluster times; -never and never at the ends of the log
	shift      int64  // by how much dates are ahead of those times
}

// erasOf returns the eras that corrections delimit, in the shard's steady time. There is at least one.
func erasOf(list []correction) []era {
	eras := []era{{from: -never, to: never}}
	if len(list) > 0 {
		eras[0].offset, eras[0].shift = list[0].oldOffset, list[0].oldOffset
	}
	for _, c := range list {
		if last := &eras[len(eras)-1]; c.newOffset != last.offset {
			last.end, last.to = c.index, c.steady
			eras = append(eras, era{first: c.index, offset: c.newOffset, from: c.steady, to: never, shift: c.newOffset})
		}
	}
	return eras
}

// eraIndex returns the index of the era that has an entry.
func eraIndex(eras []era, index uint64) int {
	return slices.IndexFunc(eras, func(e era) bool { return e.end == 0 || index < e.end })
}

// move adds to the era's times, and keeps its dates.
func (e *era) move(by int64) {
	e.shift -= by
	if e.from != -never {
		e.from += by
	}
	if e.to != never {
		e.to += by
	}
}

// describe names the era's entries.
func (e era) describe() string {
	switch {
	case e.end == 0:
		return fmt.Sprintf("from entry %d on", max(e.first, 1))
	case e.first == 0:
		return fmt.Sprintf("before entry %d", e.end)
	}
	return fmt.Sprintf("entries %d to %d", e.first, e.end-1)
}

// dateRange is an interval of dates in Unix milliseconds, including both ends.
type dateRange struct{ from, to int64 }

// overlaps reports whether the range has a date from since to until.
func (r dateRange) overlaps(since, until int64) bool { return r.from <= until && since <= r.to }

// extend makes the range include the dates.
func (r *dateRange) extend(dates ...int64) {
	r.from, r.to = min(r.from, slices.Min(dates)), max(r.to, slices.Max(dates))
}

// extendOver makes the range include the dates on both sides of the corrections in the entries after one index, up to another. It
// reports whether there are any.
func (r *dateRange) extendOver(list []correction, after, last uint64) (found bool) {
	for _, c := range list {
		if after < c.index && c.index <= last {
			r.extend(c.steady+c.oldOffset, c.steady+c.newOffset)
			found = true
		}
	}
	return found
}

// isBefore reports whether the cut, which has a time, is before the entry with an index and a date.
func (c Cut) isBefore(index uint64, date int64) bool {
	return c.EraEnd != 0 && index >= c.EraEnd || index >= c.EraFirst && date > c.Until
}
