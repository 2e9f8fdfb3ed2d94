package vector

import "math"

// The effort of an approximate search at DefaultEFRuntime. All but patienceGrowth scale with Request.EFRuntime.
const (
	basePatience   = 400
	patienceGrowth = 0.25
	searchWindow   = 10
	baseTies       = 1000
)

// Rows of up to maxShortDim dimensions are so cheap to scan that searches can afford more patience.
const maxShortDim = 64

// effort limits an approximate search. The search stops once it has scanned patience+growth*n allowed rows without
// progress, where n is the number of rows that it had scanned at the last progress. Progress is a row that may belong to
// the result. Hard queries, which keep finding better rows, therefore get more time than easy ones.
type effort struct {
	patience, growth float64
	window           int // for the router
	// maxTies is the number of rows beyond K whose exact distance a KNN search computes because their codes cannot tell
	// them apart. Without it, a query for a vector with a million copies would read them all.
	maxTies int
}

// newEffort returns the effort for a search whose filter allows the given fraction of the vectors.
func newEffort(spec Spec, efRuntime int, selectivity float64) effort {
	factor := float64(efRuntime) / DefaultEFRuntime
	e := effort{
		// A selective filter leaves few rows per partition, so the order of the centers is closer to that of the rows.
		patience: basePatience * factor * max(math.Sqrt(selectivity), 0.4),
		growth:   patienceGrowth,
		window:   int(math.Ceil(searchWindow * math.Sqrt(factor))),
		maxTies:  int(baseTies * factor),
	}
	if spec.Dim <= maxShortDim {
		e.patience *= 2
	}
	if spec.Metric == IP {
		// The largest products belong to long vectors, which lie far from their centers.
		e.patience, e.growth, e.window = 3*e.patience, 4*e.growth, 2*e.window
	}
	return e
}

// exhausted reports whether a search should stop.
func (e *effort) exhausted(scanned, lastProgress int) bool {
	return float64(scanned-lastProgress) >= e.patience+e.growth*float64(lastProgress)
}
