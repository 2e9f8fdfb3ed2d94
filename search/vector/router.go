package vector

import "math"

// An address is the position of a partition in one version of the directory.
type address struct{ group, index int }

func (x *Index) partition(a address) *partition { return &x.groups[a.group].partitions[a.index] }
func (x *Index) center(a address) row           { return x.groups[a.group].centers.row(a.index) }

// A router enumerates partitions by ascending score. It opens groups, which means scoring their partitions, only as
// needed, so the order is approximate. Every partition is returned eventually.
type router struct {
	index *Index
	query *probe
	// byProduct scores by inner product instead of by squared distance.
	byProduct bool
	// window is the number of consecutive groups that must have had nothing better before a partition is returned.
	window int

	closed     minHeap   // groups
	bestScores []float64 // of each open group, in the order of opening
	// open has an element for each open group with partitions left. Its score is the best of them, and its ref is an index
	// into runs.
	open   minHeap
	runs   []run
	scores []float64 // of the partitions of open groups; infinite once returned
}

// A run is the part of router.scores that belongs to one group.
type run struct{ group, start, end, best int }

// radiusWeight is the fraction of a partition's radius that counts towards its inner product.
const radiusWeight = 0.1

func (r *router) start(x *Index, query *probe, byProduct bool, window int) {
	r.index, r.query, r.byProduct, r.window = x, query, byProduct, window
	r.closed, r.open, r.bestScores, r.runs, r.scores = r.closed[:0], r.open[:0], r.bestScores[:0], r.runs[:0], r.scores[:0]
	for i, dot := range query.products(x.centers) {
		score := query.squaredDistance(dot, x.centers.trailer(i))
		if byProduct {
			score = -query.innerProduct(dot, x.centers.trailer(i))
		}
		r.closed = append(r.closed, scored{score, uint64(i)})
	}
	r.closed.init()
}

// next returns the next partition and its score, or false if there is none.
func (r *router) next() (a address, score float64, ok bool) {
	for len(r.closed) > 0 && !r.openedEnough() {
		r.openGroup(int(r.closed.pop().ref))
	}
	if len(r.open) == 0 {
		return address{}, 0, false
	}
	top := r.open.pop()
	run := &r.runs[top.ref]
	a = address{run.group, run.best - run.start}
	r.scores[run.best] = math.Inf(1)
	r.pushBest(int(top.ref))
	return a, top.score, true
}

// openedEnough reports whether the best remaining partition is at least as good as all those of the last window groups.
func (r *router) openedEnough() bool {
	if len(r.open) == 0 || len(r.bestScores) <= r.window {
		return false
	}
	for _, score := range r.bestScores[len(r.bestScores)-r.window:] {
		if score < r.open[0].score {
			return false
		}
	}
	return true
}

func (r *router) openGroup(groupIndex int) {
	g, start := r.index.groups[groupIndex], len(r.scores)
	dots := r.query.products(g.centers)
	if r.byProduct {
		// Of two partitions with the same center, the wider one is likely to hold the larger product.
		weight := radiusWeight * math.Sqrt(r.query.normSquared)
		for i, dot := range dots {
			r.scores = append(r.scores, -r.query.innerProduct(dot, g.centers.trailer(i))-weight*g.partitions[i].radius)
		}
	} else {
		for i, dot := range dots {
			r.scores = append(r.scores, r.query.squaredDistance(dot, g.centers.trailer(i)))
		}
	}
	r.runs = append(r.runs, run{group: groupIndex, start: start, end: len(r.scores)})
	r.bestScores = append(r.bestScores, r.pushBest(len(r.runs)-1))
}

// pushBest adds the best remaining partition of a run, if any, to r.open. It returns the score.
func (r *router) pushBest(runIndex int) float64 {
	run := &r.runs[runIndex]
	best := math.Inf(1)
	for i, score := range r.scores[run.start:run.end] {
		if score < best {
			best, run.best = score, run.start+i
		}
	}
	if !math.IsInf(best, 1) {
		r.open.push(scored{best, uint64(runIndex)})
	}
	return best
}
