package index

import (
	"cmp"
	"slices"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/larder-db/larder/search/query"
	"github.com/larder-db/larder/search/schema"
	"github.com/larder-db/larder/search/vector"
)

// distanceEntryBytes is the memory of one entry of a map of distances.
const distanceEntryBytes = 40

// searchVectors completes req with the query vector and the source of exact distances, and runs it.
func (s *Searcher) searchVectors(f *schema.Field, blob []byte, req vector.Request) (neighbors []vector.Neighbor, err error) {
	if req.Vector, err = f.Vector.Decode(nil, blob); err != nil {
		return nil, err
	}
	req.Distance = func(id uint32) (float64, bool, error) { return s.Distance(id, f, req.Vector) }
	if s.snapshot != nil {
		return s.searchLayers(s.index.vectors[f.Number], req)
	}
	d, ok, err := req.Distance(0)
	if ok && d <= req.Radius {
		neighbors = []vector.Neighbor{{Distance: d}}
	}
	return neighbors, err
}

// searchLayers runs req on each layer of a field, and merges the results. Distance returns that of a document's nearest
// vector, and each result is among the nearest in the layer of that vector.
func (s *Searcher) searchLayers(layers []*vector.Index, req vector.Request) ([]vector.Neighbor, error) {
	all, err := layers[0].Search(s.snapshot, req, s.budget)
	for _, layer := range layers[1:] {
		if err != nil {
			return nil, err
		}
		if req.K > 0 && len(all) == req.K {
			req.MaxDistance = &all[req.K-1].Distance
		}
		var more []vector.Neighbor
		if more, err = layer.Search(s.snapshot, req, s.budget); len(more) == 0 {
			continue
		}
		merged := slices.Concat(all, more)
		s.budget.Shrink(vector.ResultBytes(all) + vector.ResultBytes(more))
		slices.SortFunc(merged, func(a, b vector.Neighbor) int { return cmp.Or(cmp.Compare(a.ID, b.ID), vector.CompareNeighbors(a, b)) })
		all = slices.CompactFunc(merged, func(a, b vector.Neighbor) bool { return a.ID == b.ID })
		if slices.SortFunc(all, vector.CompareNeighbors); req.K > 0 {
			all = all[:min(len(all), req.K)]
		}
		err = s.budget.Grow(vector.ResultBytes(all))
	}
	return all, err
}

func (s *Searcher) matchVectorRange(n *query.VectorRange, within *roaring.Bitmap) (*roaring.Bitmap, error) {
	neighbors, err := s.searchVectors(n.Field, n.Vector, vector.Request{Radius: n.Radius, Epsilon: n.Epsilon, EFRuntime: n.Field.EFRuntime, Allow: within})
	if err != nil {
		return nil, err
	}
	if s.snapshot != nil {
		defer s.budget.Shrink(vector.ResultBytes(neighbors))
	}
	var matches collector
	for _, x := range neighbors {
		matches.add(x.ID)
	}
	if n.As == "" {
		return matches.finish(), nil
	}
	if err := s.budget.Grow(len(neighbors) * distanceEntryBytes); err != nil {
		return nil, err
	}
	distances := make(map[uint32]float64, len(neighbors))
	for _, x := range neighbors {
		distances[x.ID] = x.Distance
	}
	if s.distances == nil {
		s.distances = map[*query.VectorRange]map[uint32]float64{}
	}
	s.distances[n] = distances
	return matches.finish(), nil
}

// RangeDistance returns the distance that Match has found for a document, if it is within the range of n, and n has a
// name for it.
func (s *Searcher) RangeDistance(n *query.VectorRange, id uint32) (d float64, ok bool) {
	d, ok = s.distances[n][id]
	return d, ok
}

// CopyRangeDistances replaces the distances of a document with those of single, a result of MatchDocument.
func (s *Searcher) CopyRangeDistances(id uint32, single *Searcher) error {
	for _, distances := range s.distances {
		delete(distances, id)
	}
	for n, distances := range single.distances {
		d, ok := distances[0]
		if !ok {
			continue
		}
		if s.distances == nil {
			s.distances = map[*query.VectorRange]map[uint32]float64{}
		}
		if s.distances[n] == nil {
			s.distances[n] = map[uint32]float64{}
		}
		s.distances[n][id] = d
	}
	return s.budget.Grow(len(single.distances) * distanceEntryBytes)
}

// Nearest returns the documents of allow that are nearest to the vector of n, in ascending distance. A nil allow stands
// for all documents except those of deny.
func (s *Searcher) Nearest(n *query.KNN, allow, deny *roaring.Bitmap) ([]vector.Neighbor, error) {
	if n.K == 0 {
		return nil, nil
	}
	return s.searchVectors(n.Field, n.Vector, vector.Request{K: n.K, EFRuntime: n.EFRuntime, Exact: n.Exact, Allow: allow, Deny: deny})
}
