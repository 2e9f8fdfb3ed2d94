// Package vectors provides data sets and exact nearest neighbors for tests and benchmarks of vector search.
//
// It imports no production code, so a mistake in an index's distance functions cannot affect the expected results.
package vectors

// A Metric is a distance function, named as in the DISTANCE_METRIC option of FT.CREATE.
type Metric string

// The metrics that the data sets use.
const (
	L2     Metric = "L2"
	Cosine Metric = "COSINE"
)

// A Set holds the vectors to index and the vectors to search for.
//
// If Metric is Cosine, every vector has unit length. Euclidean distance therefore gives the right order in all sets.
type Set struct {
	Name    string
	Metric  Metric
	Dim     int
	Base    []float32 // the vectors to index, concatenated
	Queries []float32 // the query vectors, concatenated
}

// Len returns the number of base vectors.
func (s *Set) Len() int { return len(s.Base) / s.Dim }

// NumQueries returns the number of query vectors.
func (s *Set) NumQueries() int { return len(s.Queries) / s.Dim }

// Vector returns base vector i. The result shares memory with s.
func (s *Set) Vector(i int) []float32 { return row(s.Base, s.Dim, i) }

// Query returns query vector i. The result shares memory with s.
func (s *Set) Query(i int) []float32 { return row(s.Queries, s.Dim, i) }

// Head returns a set of at most the first n base vectors and the first queries query vectors. It shares memory with s.
func (s *Set) Head(n, queries int) *Set {
	head := *s
	head.Base = s.Base[:min(n, s.Len())*s.Dim]
	head.Queries = s.Queries[:min(queries, s.NumQueries())*s.Dim]
	return &head
}

func row(matrix []float32, dim, i int) []float32 { return matrix[i*dim : (i+1)*dim : (i+1)*dim] }
