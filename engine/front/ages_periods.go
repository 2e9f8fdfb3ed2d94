package front

import (
	"cmp"
	"math"
	"math/bits"
	"slices"
)

// periods names points in time with labels of six bits, for the table of ages. A key gets the label that is nearest to its last use,
// or a new one if that would misstate its idle time by much. As labels run out, neighbors are merged, so the labels follow the
// times that keys have, at any scale and in whichever order they arrive. Times are in seconds. The zero value has no labels.
type periods struct {
	inUse  []label // by time, the oldest first
	taken  uint64  // a bit for each label that cells may have
	time   [labels]uint32
	latest [labels]uint32 // the latest use of any key that has got the label

	// During a merge, the cells of the label from are changed to into.
	merging    bool
	from, into label
}

type label = uint16

const (
	labelBits = 6
	labels    = 1 << labelBits
	labelMask = labels - 1

	// While more than half of the labels are in use, a key gets a new one only if the nearest is off by more than
	// this part of its idle time.
	toleranceDivisor = 8
	// minFreeLabels is the number of free labels below which two are merged.
	minFreeLabels = 4
)

// labelFor returns the label for a key that was last used at the given time.
func (p *periods) labelFor(at, now uint32) label {
	i, found := slices.BinarySearchFunc(p.inUse, at, func(l label, at uint32) int { return cmp.Compare(p.time[l], at) })
	nearest := i
	if !found && i > 0 && (i == len(p.inUse) || at-p.time[p.inUse[i-1]] < p.time[p.inUse[i]]-at) {
		nearest = i - 1
	}
	if !found && p.taken != 1<<labels-1 {
		if len(p.inUse) < labels/2 || distance(p.time[p.inUse[nearest]], at) > (now-at)/toleranceDivisor {
			p.insert(i, at)
			nearest = i
		}
	}
	l := p.inUse[nearest]
	p.latest[l] = max(p.latest[l], at)
	return l
}

func distance(a, b uint32) uint32 { return max(a, b) - min(a, b) }

// insert takes a free label for a time, and puts it at index i of inUse.
func (p *periods) insert(i int, at uint32) {
	l := label(bits.TrailingZeros64(^p.taken))
	p.inUse, p.taken = slices.Insert(p.inUse, i, l), p.taken|1<<l
	p.time[l], p.latest[l] = at, at
}

// latestUpTo returns the latest use of any key whose label is l or an older one.
func (p *periods) latestUpTo(l label) (latest uint32) {
	for _, other := range p.inUse {
		if p.time[other] > p.time[l] {
			break
		}
		latest = max(latest, p.latest[other])
	}
	return latest
}

// beginMerge merges two labels if few are free: the oldest two if few cells have them, and otherwise those whose idle times are most
// alike. cells has the number of cells with each label.
func (p *periods) beginMerge(cells *[labels]int64, now uint32) {
	if len(p.inUse) <= labels-minFreeLabels {
		return
	}
	var total int64
	for _, n := range cells {
		total += n
	}
	older := 0
	if cells[p.inUse[0]]+cells[p.inUse[1]] > total/labels {
		older = p.closestPair(now)
	}
	from, into := p.inUse[older], p.inUse[older+1]
	p.time[into] -= uint32(int64(p.time[into]-p.time[from]) * cells[from] / max(cells[from]+cells[into], 1)) // their mean
	p.time[from], p.latest[into] = p.time[into], max(p.latest[from], p.latest[into])
	p.inUse = slices.Delete(p.inUse, older, older+1)
	p.merging, p.from, p.into = true, from, into
}

// closestPair returns the index in inUse of the older of the two neighbors whose idle times have the smallest ratio.
func (p *periods) closestPair(now uint32) (older int) {
	best := math.Inf(1)
	for i := range len(p.inUse) - 1 {
		a, b := p.time[p.inUse[i]], p.time[p.inUse[i+1]]
		if gap := float64(b-a) / (float64(distance(now, a)) + 1); gap < best {
			best, older = gap, i
		}
	}
	return older
}

// endMerge frees the merged label, which no cell has any longer.
func (p *periods) endMerge() {
	if p.merging {
		p.merging, p.taken = false, p.taken&^(1<<p.from)
	}
}
