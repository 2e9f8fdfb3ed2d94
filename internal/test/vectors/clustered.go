package vectors

import (
	"math"
	"math/rand/v2"
	"slices"
)

// The shape of the clustered distribution. Lengths are root mean squares, relative to that of a cluster's center.
const (
	clusterCount = 1000
	sharedDims   = 48   // dimensions of the subspace that holds the centers
	clusterDims  = 24   // directions in which one cluster varies
	spreadLength = 1.0  // distance from the center along those directions
	noiseLength  = 0.25 // isotropic noise
)

// The model, each base vector and each query use a separate random stream: one of these constants plus an index.
const (
	modelStream = iota << 56
	baseStream
	queryStream
)

// Clustered returns n base vectors and the given number of queries from NewMixture(dim, seed).
// A smaller set is a prefix of a larger one.
func Clustered(n, dim, queries int, seed uint64) *Set {
	mixture := NewMixture(dim, seed)
	set := &Set{Name: "clustered", Metric: Cosine, Dim: dim, Base: make([]float32, n*dim), Queries: make([]float32, queries*dim)}
	inParallel(n, func(start, end int) {
		for i := start; i < end; i++ {
			mixture.Vector(set.Vector(i), i)
		}
	})
	for i := range queries {
		mixture.Query(set.Query(i), i)
	}
	return set
}

// A Mixture is a distribution of unit vectors that imitates text embeddings. It is safe for concurrent use.
//
// It has 1,000 Gaussian clusters, the largest 40 times as likely as the smallest. Their centers lie in a shared
// subspace of 48 dimensions. Each cluster varies in 24 random directions of its own, with decaying scale, plus a little
// isotropic noise. Half of that variance lies in the shared subspace, so that neighboring clusters overlap: with
// well-separated clusters, any partitioning index would have perfect recall.
type Mixture struct {
	seed       uint64
	clusters   []cluster
	cumulative []float64 // cumulative[i] is the total weight of clusters 0 to i
}

type cluster struct {
	center     []float32
	directions [clusterDims][]float32 // each scaled to its standard deviation
}

// NewMixture returns the distribution that dim and seed determine.
func NewMixture(dim int, seed uint64) *Mixture {
	random := newRandom(seed, modelStream)
	var basis [sharedDims][]float32
	for i, scale := range decayingScales(sharedDims) {
		basis[i] = make([]float32, dim)
		addNoise(basis[i], scale, random)
	}
	sharedVector := func(length float64) []float32 {
		vector := make([]float32, dim)
		addCombination(vector, basis[:], length, random)
		return vector
	}
	m := &Mixture{seed: seed, clusters: make([]cluster, clusterCount)}
	scales := decayingScales(clusterDims)
	totalWeight := 0.0
	for i := range m.clusters {
		c := &m.clusters[i]
		c.center = sharedVector(1)
		for j, scale := range scales {
			c.directions[j] = sharedVector(scale / math.Sqrt2)
			addNoise(c.directions[j], scale/math.Sqrt2, random)
		}
		totalWeight += math.Pow(float64(i+10), -0.8)
		m.cumulative = append(m.cumulative, totalWeight)
	}
	return m
}

// Vector stores base vector i in dst, which must have the mixture's dimension.
func (m *Mixture) Vector(dst []float32, i int) { m.sample(dst, baseStream+uint64(i)) }

// Query stores query vector i in dst, which must have the mixture's dimension.
func (m *Mixture) Query(dst []float32, i int) { m.sample(dst, queryStream+uint64(i)) }

func (m *Mixture) sample(dst []float32, stream uint64) {
	random := newRandom(m.seed, stream)
	index, _ := slices.BinarySearch(m.cumulative, random.Float64()*m.cumulative[clusterCount-1])
	c := &m.clusters[index]
	copy(dst, c.center)
	addCombination(dst, c.directions[:], spreadLength, random)
	addNoise(dst, noiseLength, random)
	sum := 0.0
	for _, x := range dst {
		sum += float64(x) * float64(x)
	}
	scale := float32(1 / math.Sqrt(sum))
	for i := range dst {
		dst[i] *= scale
	}
}

// newRandom scrambles the stream number, because PCG generators with consecutive seeds are correlated.
func newRandom(seed, stream uint64) *rand.Rand {
	scrambler := rand.NewPCG(seed, stream)
	return rand.New(rand.NewPCG(scrambler.Uint64(), scrambler.Uint64()))
}

// decayingScales returns n standard deviations whose variances follow a power law and add up to 1.
func decayingScales(n int) []float64 {
	scales := make([]float64, n)
	total := 0.0
	for i := range scales {
		total += 1 / float64(i+4)
	}
	for i := range scales {
		scales[i] = math.Sqrt(1 / float64(i+4) / total)
	}
	return scales
}

// addCombination adds each direction to dst with a Gaussian weight of the given standard deviation.
func addCombination(dst []float32, directions [][]float32, deviation float64, random *rand.Rand) {
	for _, direction := range directions {
		weight := float32(deviation * random.NormFloat64())
		for i, x := range direction[:len(dst)] {
			dst[i] += weight * x
		}
	}
}

// addNoise adds isotropic Gaussian noise of about the given length to dst.
func addNoise(dst []float32, length float64, random *rand.Rand) {
	deviation := length / math.Sqrt(float64(len(dst)))
	for i := range dst {
		dst[i] += float32(deviation * random.NormFloat64())
	}
}
