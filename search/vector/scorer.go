package vector

import (
	"math"

	"github.com/larder-db/larder/search/vector/kernel"
)

// approximateDeviations is the number of standard deviations of the quantization error that an approximate search allows for.
const approximateDeviations = 3

// A scorer bounds the scores of rows for one query. A score increases with the metric's distance. It is the Euclidean
// distance between points under L2 and Cosine, and the negated inner product with the row's point under IP.
type scorer struct {
	metric Metric
	point  point
	query  probe
	norm   float64 // of query
	offset float64 // under IP, the distance of the origin

	// A row's score is within errorWeight*maxError + normWeight*norm + slack of its estimate.
	errorWeight, normWeight, slack float64
}

func (c *scorer) init(x *Index, req *Request) {
	c.metric = x.spec.Metric
	origin := x.origin
	if c.metric == IP {
		origin = nil
	}
	c.point.set(req.Vector, c.metric, origin)
	c.query.setPoint(&c.point)
	c.norm = math.Sqrt(c.query.normSquared)
	c.errorWeight, c.normWeight, c.slack = 1, 0, c.query.maxError
	if c.metric == IP {
		c.errorWeight, c.normWeight = c.norm+c.query.maxError, c.query.maxError
	}
	if !req.Exact && req.K > 0 {
		// The bounds assume that the error is parallel to the query. Its typical projection is much shorter.
		factor := min(1, approximateDeviations/math.Sqrt(float64(x.spec.Dim)))
		c.errorWeight, c.normWeight, c.slack = c.errorWeight*factor, c.normWeight*factor, c.slack*factor
	}
	// Distances under Cosine and IP are differences from 1, so their rounding errors have an absolute part.
	switch c.metric {
	case Cosine:
		c.slack += 10 * roundingSlack
	case IP:
		c.offset, c.slack = 1, roundingSlack/4
		if x.origin != nil {
			sums := kernel.Sum(req.Vector, x.origin)
			c.offset -= sums.AB
			c.slack += roundingSlack / 4 * math.Sqrt(sums.AA*sums.BB)
		}
	}
}

// score converts a distance.
func (c *scorer) score(distance float64) float64 {
	switch c.metric {
	case IP:
		return distance - c.offset
	case Cosine:
		distance *= 2
	}
	return math.Sqrt(max(distance, 0))
}

// estimate returns the approximate score of a row, given its element of probe.products, and the margin of error.
func (c *scorer) estimate(dot int32, t *trailer) (score, margin float64) {
	margin = c.errorWeight*t.maxError() + c.slack
	if c.metric == IP {
		return -c.query.innerProduct(dot, t), margin + c.normWeight*t.norm()
	}
	return root(c.query.squaredDistance(dot, t)), margin
}

// partitionBound returns a lower bound of the scores in a partition, given the router's score for it.
func (c *scorer) partitionBound(routerScore float64, p *partition, center row) float64 {
	if c.metric == IP {
		// The router has subtracted a part of the radius.
		product := routerScore + radiusWeight*c.norm*p.radius
		return product - c.norm*p.radius - c.query.maxError*(p.radius+center.trailer().norm()) - c.slack
	}
	return root(routerScore) - p.radius - c.query.maxError - c.slack
}
