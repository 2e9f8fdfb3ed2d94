package vector

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"sync"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/larder-db/larder/internal/kv"
	"github.com/larder-db/larder/search/budget"
)

const (
	// DefaultEFRuntime is the effort of a Request that specifies none.
	DefaultEFRuntime = 10
	// MaxExactLen is the size up to which all searches of an index are exact.
	MaxExactLen = 4096

	// maxPooledElements limits the buffers that outlive a search.
	maxPooledElements = 1 << 16
)

// Request describes a search.
type Request struct {
	Vector []float32
	// K is the number of neighbors. If it is 0, the search returns the vectors whose distance is at most Radius.
	K      int
	Radius float64
	// MaxDistance, unless nil, is the distance beyond which a KNN search needs no neighbors.
	MaxDistance *float64
	// Epsilon makes an approximate range search continue while it finds vectors within Radius*(1+Epsilon).
	Epsilon float64
	// EFRuntime is the effort of an approximate search. Larger values increase recall.
	EFRuntime int
	// Exact requests the true result. Spec.Exact implies it.
	Exact bool
	// Allow, unless nil, has the IDs that may be returned. It may contain IDs that are not in the index.
	Allow *roaring.Bitmap
	// Deny, unless nil, has IDs that must not be returned.
	Deny *roaring.Bitmap
	// Distance returns Spec.Distance between Vector and a vector of the index, optionally rounded to float32. It may
	// return less, for a document that has a nearer vector in another index. If ok is
	// false, the search proceeds as if the ID were denied. Distance is called at most once per ID.
	Distance func(id uint32) (d float64, ok bool, err error)
}

// Neighbor is a result of a search.
type Neighbor struct {
	ID       uint32
	Distance float64
}

const neighborBytes = 16

// CompareNeighbors orders neighbors by distance, then by ID.
func CompareNeighbors(a, b Neighbor) int {
	return cmp.Or(cmp.Compare(a.Distance, b.Distance), cmp.Compare(a.ID, b.ID))
}

// A search is the state of one call of Search.
type search struct {
	Request
	index    *Index
	reader   kv.Reader
	budget   *budget.Budget
	reserved int // bytes taken from budget
	searchBuffers

	selectivity float64 // estimated fraction of the vectors that Allow contains
	effort      effort

	kthDistance float64 // the Kth lowest distance in found, or infinity

	found    []Neighbor
	rejected int             // IDs for which Distance returned false
	asked    *roaring.Bitmap // IDs that earlier passes have passed to Distance; nil in the first pass
}

// searchBuffers are reused between searches.
type searchBuffers struct {
	loader     loader
	router     router
	scorer     scorer
	allowWords []uint64 // Allow as a plain bit set, or empty
	candidates minHeap  // IDs by lower bound
	uppers     minHeap  // the lowest upper bounds, for keepLowest
	nearest    minHeap  // the lowest distances in found, for keepLowest
	askedNow   []uint32 // IDs that this pass has passed to Distance
}

var searchPool = sync.Pool{New: func() any { return new(search) }}

// Search returns neighbors by ascending exact distance, then by ID. r must be in the state that corresponds to x. A KNN
// search returns fewer than K neighbors only if no more are allowed. The result stays accounted for in b.
func (x *Index) Search(r kv.Reader, req Request, b *budget.Budget) ([]Neighbor, error) {
	if err := x.spec.check(req.Vector); err != nil {
		return nil, err
	}
	if req.K < 0 || req.K == 0 && math.IsNaN(req.Radius+req.Epsilon) {
		return nil, errors.New("invalid number of neighbors or radius")
	}
	if x.vectors == 0 {
		return nil, nil
	}
	req.K = min(req.K, x.vectors)
	req.Exact = req.Exact || x.spec.Exact || x.vectors <= MaxExactLen
	if req.EFRuntime <= 0 {
		req.EFRuntime = DefaultEFRuntime
	}
	req.EFRuntime = min(req.EFRuntime, x.vectors) // enough to scan everything

	s := searchPool.Get().(*search)
	defer s.release()
	s.Request, s.index, s.reader, s.budget, s.kthDistance = req, x, r, b, math.Inf(1)
	if req.MaxDistance != nil {
		s.kthDistance = *req.MaxDistance
	}
	s.selectivity = 1
	if req.Allow != nil {
		s.selectivity = min(1, float64(req.Allow.GetCardinality())/float64(x.vectors))
	}
	s.effort = newEffort(x.spec, req.EFRuntime, s.selectivity)
	run := s.searchPartitions
	if s.prefersAllowList() {
		run = s.searchAllowList
	}
	if err := run(); err != nil {
		return nil, err
	}
	slices.SortFunc(s.found, CompareNeighbors)
	if req.K > 0 {
		s.found = s.found[:min(req.K, len(s.found))]
	}
	s.reserved -= ResultBytes(s.found)
	return s.found, nil
}

// ResultBytes returns the memory of a result of Search, which stays charged to the budget.
func ResultBytes(result []Neighbor) int { return cap(result) * neighborBytes }

func (s *search) release() {
	s.loader.release()
	s.budget.Shrink(s.reserved)
	s.router.index = nil
	s.allowWords, s.nearest, s.askedNow = s.allowWords[:0], s.nearest[:0], s.askedNow[:0]
	*s = search{searchBuffers: s.searchBuffers}
	if max(cap(s.candidates), cap(s.uppers), cap(s.askedNow), cap(s.allowWords), cap(s.router.scores)) <= maxPooledElements {
		searchPool.Put(s)
	}
}

// account charges the budget for the growth of the search's buffers, and checks the deadline.
func (s *search) account() error {
	size := (len(s.candidates)+len(s.uppers)+len(s.nearest))*scoredBytes + cap(s.found)*neighborBytes +
		(len(s.allowWords)+len(s.router.scores))*8 + len(s.askedNow)*4
	if size > s.reserved {
		if err := s.budget.Grow(size - s.reserved); err != nil {
			return err
		}
		s.reserved = size
	}
	return s.budget.Check()
}

// searchPartitions collects candidates from the partitions, and computes their exact distances. If Distance rejects so many
// that a discarded row could belong to the result, or a vector has moved away, it repeats both steps with more candidates.
func (s *search) searchPartitions() error {
	s.scorer.init(s.index, &s.Request)
	if err := s.expandAllow(); err != nil {
		return err
	}
	for wanted := s.K; ; wanted = min(4*wanted, s.index.vectors+1) {
		cutoff, err := s.collect(wanted)
		if err != nil {
			return err
		}
		if err := s.rescore(); err != nil {
			return err
		}
		if s.K == 0 || !s.Exact && s.rejected == 0 || s.scorer.score(s.kthDistance) <= cutoff || wanted > s.index.vectors {
			return nil
		}
		if s.asked == nil {
			s.asked = roaring.New()
		}
		s.asked.AddMany(s.askedNow)
		s.askedNow = s.askedNow[:0]
	}
}

// rescore computes the exact distances of the candidates that can still belong to the result.
func (s *search) rescore() error {
	s.candidates.init()
	for len(s.candidates) > 0 && s.candidates[0].score <= s.scorer.score(s.kthDistance) {
		if !s.Exact && s.K > 0 && len(s.found) >= s.K && len(s.askedNow)-s.K >= s.effort.maxTies {
			break
		}
		id := uint32(s.candidates.pop().ref)
		if s.asked != nil && s.asked.Contains(id) {
			continue
		}
		s.askedNow = append(s.askedNow, id)
		d, ok, err := s.Distance(id)
		if err != nil {
			return err
		}
		if !ok {
			s.rejected++
		} else if s.qualifies(d) {
			s.add(id, d)
		}
		if err := s.account(); err != nil {
			return err
		}
	}
	return nil
}

// qualifies reports whether a vector at distance d can belong to the result.
func (s *search) qualifies(d float64) bool {
	if s.K == 0 {
		return d <= s.Radius
	}
	return d <= s.kthDistance
}

func (s *search) add(id uint32, d float64) {
	if s.found == nil {
		s.found = make([]Neighbor, 0, min(s.K+4, 64))
	}
	s.found = append(s.found, Neighbor{id, d})
	if s.K == 0 {
		return
	}
	if kth, full := s.nearest.keepLowest(s.K, d); full {
		s.kthDistance = kth
	}
}
