package vectors

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
)

// Truth returns, for each query, the indexes of the k nearest base vectors, nearest first. Ties go to the lower index.
// If keep is not nil, only the base vectors that it accepts are considered.
func (s *Set) Truth(k int, keep func(i int) bool) [][]int {
	return s.scan(k, s.candidates(keep))
}

// CachedTruth is like Truth, but reuses a result that an earlier call stored in dir. The file name includes a checksum
// of the vectors and of the filter's result. An empty dir disables the cache.
func (s *Set) CachedTruth(dir string, k int, keep func(i int) bool) ([][]int, error) {
	if dir == "" {
		return s.Truth(k, keep), nil
	}
	candidates := s.candidates(keep)
	name := fmt.Sprintf("truth-%s-%dx%d-q%d-k%d-%08x.json", s.Name, len(candidates), s.Dim, s.NumQueries(), k, s.checksum(candidates))
	path := filepath.Join(dir, name)
	var truth [][]int
	// A missing or truncated file is computed again.
	data, err := os.ReadFile(path)
	if err == nil && json.Unmarshal(data, &truth) == nil && len(truth) == s.NumQueries() {
		return truth, nil
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	truth = s.scan(k, candidates)
	data, err = json.Marshal(truth)
	if err != nil {
		return nil, err
	}
	return truth, os.WriteFile(path, data, 0o644)
}

// Checksum identifies the base vectors and the queries, for use in the names of cache files.
func (s *Set) Checksum() uint32 { return s.checksum(s.candidates(nil)) }

// Recall returns the fraction of the neighbors in truth that found contains, or 1 if truth has none.
// For each query, only as many results count as truth has neighbors.
func Recall(truth, found [][]int) float64 {
	hits, total := 0, 0
	for q, neighbors := range truth {
		total += len(neighbors)
		if q >= len(found) {
			continue
		}
		results := found[q][:min(len(found[q]), len(neighbors))]
		for _, neighbor := range neighbors {
			if slices.Contains(results, neighbor) {
				hits++
			}
		}
	}
	if total == 0 {
		return 1
	}
	return float64(hits) / float64(total)
}

func (s *Set) candidates(keep func(i int) bool) []int {
	var indexes []int
	for i := range s.Len() {
		if keep == nil || keep(i) {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

func (s *Set) checksum(candidates []int) uint32 {
	var sum uint32
	var buf []byte
	add := func(index int, vector []float32) {
		buf = binary.LittleEndian.AppendUint32(buf[:0], uint32(index))
		for _, x := range vector {
			buf = binary.LittleEndian.AppendUint32(buf, math.Float32bits(x))
		}
		sum = crc32.Update(sum, crc32.IEEETable, buf)
	}
	for _, i := range candidates {
		add(i, s.Vector(i))
	}
	for q := range s.NumQueries() {
		add(q, s.Query(q))
	}
	return sum
}

// scan compares every query with every candidate. It takes the candidates in blocks that fit in the CPU's cache.
func (s *Set) scan(k int, candidates []int) [][]int {
	const blockSize = 64
	truth := make([][]int, s.NumQueries())
	if k <= 0 {
		return truth
	}
	distances := make([][]float32, len(truth))
	inParallel(len(truth), func(start, end int) {
		for block := range slices.Chunk(candidates, blockSize) {
			for q := start; q < end; q++ {
				truth[q], distances[q] = s.mergeNearest(s.Query(q), block, k, truth[q], distances[q])
			}
		}
	})
	return truth
}

// mergeNearest merges block into nearest, which is sorted by the matching distances, and keeps the first k.
func (s *Set) mergeNearest(query []float32, block []int, k int, nearest []int, distances []float32) ([]int, []float32) {
	for _, i := range block {
		limit := float32(math.Inf(1))
		if len(nearest) == k {
			limit = distances[k-1]
		}
		distance := squaredDistance(query, s.Vector(i), limit)
		if distance >= limit {
			continue
		}
		position := len(nearest)
		for position > 0 && distances[position-1] > distance {
			position--
		}
		size := min(len(nearest)+1, k)
		nearest = slices.Insert(nearest, position, i)[:size]
		distances = slices.Insert(distances, position, distance)[:size]
	}
	return nearest, distances
}

// squaredDistance returns the squared Euclidean distance, or a partial sum as soon as that reaches limit.
func squaredDistance(a, b []float32, limit float32) float32 {
	var sum float32
	for len(a) >= 8 && len(b) >= 8 {
		d0, d1, d2, d3 := a[0]-b[0], a[1]-b[1], a[2]-b[2], a[3]-b[3]
		d4, d5, d6, d7 := a[4]-b[4], a[5]-b[5], a[6]-b[6], a[7]-b[7]
		sum += (d0*d0 + d1*d1 + (d2*d2 + d3*d3)) + (d4*d4 + d5*d5 + (d6*d6 + d7*d7))
		if sum >= limit {
			return sum
		}
		a, b = a[8:], b[8:]
	}
	for i, x := range a {
		sum += (x - b[i]) * (x - b[i])
	}
	return sum
}

// inParallel divides the range from 0 to n among the CPUs and waits for all parts.
func inParallel(n int, work func(start, end int)) {
	parts := runtime.GOMAXPROCS(0)
	var workers sync.WaitGroup
	for part := range parts {
		workers.Go(func() { work(n*part/parts, n*(part+1)/parts) })
	}
	workers.Wait()
}
