package vector

import (
	"math"
	"slices"
)

// minCompaction is the number of candidates below which a pass does not compact them.
const minCompaction = 256

// A collector is one pass over the partitions. It gathers the rows that can belong to the result in search.candidates.
type collector struct {
	*search
	wanted int
	// kthUpper is the wanted-th lowest upper bound of a score, or infinity.
	kthUpper float64
	// In a range search, rows are candidates up to the score radius, and count as progress up to horizon.
	radius, horizon float64
	compactAt       int // length of candidates
	scanned         int // allowed rows
	lastProgress    int // value of scanned
}

// collect scans partitions for the wanted nearest rows, or for those in range if wanted is 0. It returns the score above
// which rows were discarded.
func (s *search) collect(wanted int) (cutoff float64, err error) {
	c := collector{search: s, wanted: wanted, kthUpper: math.Inf(1), radius: math.Inf(1), horizon: math.Inf(-1), compactAt: minCompaction}
	if s.K == 0 {
		// Tracking the nearest rows keeps the search going while it approaches a small range.
		c.wanted = DefaultEFRuntime
		c.radius = s.scorer.score(s.Radius)
		c.horizon = c.radius
		if wider := s.scorer.score(s.Radius + math.Abs(s.Radius)*s.Epsilon); wider > c.radius {
			c.horizon = wider
		}
	}
	s.candidates, s.uppers = s.candidates[:0], s.uppers[:0]
	x := s.index
	s.router.start(x, &s.scorer.query, x.spec.Metric == IP, s.effort.window)
	for s.Exact || !c.exhausted() {
		a, score, ok := s.router.next()
		if !ok {
			break
		}
		p := x.partition(a)
		if s.scorer.partitionBound(score, p, x.center(a)) > c.cutoff() {
			c.scanned += int(math.Ceil(float64(p.live()) * s.selectivity))
			if err := s.budget.Tick(); err != nil {
				return 0, err
			}
			continue
		}
		if err := c.scan(p); err != nil {
			return 0, err
		}
		if err := s.account(); err != nil {
			return 0, err
		}
	}
	c.compact()
	return c.cutoff(), nil
}

func (c *collector) exhausted() bool {
	if c.K > 0 && len(c.uppers) < c.wanted {
		return false
	}
	return c.effort.exhausted(c.scanned, c.lastProgress)
}

// cutoff returns the score above which a row cannot belong to the result.
func (c *collector) cutoff() float64 {
	if c.K == 0 {
		return c.radius
	}
	return c.kthUpper
}

func (c *collector) scan(p *partition) error {
	rows, ids, err := c.loader.load(c.reader, p)
	if err != nil {
		return err
	}
	query := &c.scorer.query
	if c.Allow == nil {
		c.scanned += p.live()
		c.scanAll(p, rows)
	} else {
		var buf [maxSlots]uint8
		slots := c.selectSlots(buf[:], p, ids)
		c.scanned += len(slots)
		for _, slot := range slots {
			r := rows.row(int(slot))
			c.consider(query.products(matrix{r, len(r)})[0], r.trailer())
		}
	}
	if len(c.candidates) >= c.compactAt {
		c.compact()
	}
	return nil
}

// scanAll considers all live rows.
func (c *collector) scanAll(p *partition, rows matrix) {
	for slot, dot := range c.scorer.query.products(rows) {
		t := rows.trailer(slot)
		if c.scorer.metric != IP {
			// Reject most rows without a square root.
			limit := max(c.kthUpper, c.horizon) + c.scorer.errorWeight*t.maxError() + c.scorer.slack
			if c.scorer.query.squaredDistance(dot, t) > limit*limit {
				continue
			}
		}
		if !p.dead.has(slot) {
			c.consider(dot, t)
		}
	}
}

// consider records a live and allowed row, given its element of probe.products.
func (c *collector) consider(dot int32, t *trailer) {
	score, margin := c.scorer.estimate(dot, t)
	lower := score - margin
	if lower > c.kthUpper && lower > c.horizon || c.denies(t.id()) {
		return
	}
	if lower <= c.cutoff() {
		c.candidates = append(c.candidates, scored{lower, uint64(t.id())})
	}
	if c.K == 0 || score+margin < c.kthUpper || len(c.candidates) < c.wanted+c.effort.maxTies {
		c.lastProgress = c.scanned
	}
	if kth, full := c.uppers.keepLowest(c.wanted, score+margin); full {
		c.kthUpper = kth
	}
}

// compact drops the candidates that the cutoff has overtaken.
func (c *collector) compact() {
	cutoff := c.cutoff()
	c.candidates = slices.DeleteFunc(c.candidates, func(s scored) bool { return s.score > cutoff })
	c.compactAt = max(minCompaction, 2*len(c.candidates))
}
