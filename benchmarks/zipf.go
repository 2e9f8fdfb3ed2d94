package main

import (
	"math"
	"math/rand/v2"
)

const zipfExponent = 1.0

// zipf draws keys from 0 to n-1 with probabilities proportional to 1/rank^zipfExponent. A fixed permutation maps ranks to keys.
type zipf struct {
	sums  []float64 // cumulative weights, by rank
	ranks []int
	rng   *rand.Rand
}

func newZipf(n int, rng *rand.Rand) *zipf {
	z := &zipf{sums: make([]float64, n), ranks: rng.Perm(n), rng: rng}
	sum := 0.0
	for i := range n {
		sum += 1 / math.Pow(float64(i+1), zipfExponent)
		z.sums[i] = sum
	}
	return z
}

func (z *zipf) next() int {
	x := z.rng.Float64() * z.sums[len(z.sums)-1]
	low, high := 0, len(z.sums)-1
	for low < high {
		if mid := (low + high) / 2; z.sums[mid] < x {
			low = mid + 1
		} else {
			high = mid
		}
	}
	return z.ranks[low]
}
