package kernel

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestDotsAgreesWithPortable(t *testing.T) {
	t.Logf("accelerated: %v", accelerated)
	rng := rand.New(rand.NewPCG(1, 1))
	for _, dim := range []int{16, 32, 48, 64, 80, 384, 784, 32768} {
		for count := range 18 {
			stride, offset := dim+rng.IntN(40)-15, rng.IntN(32)
			query := make([]int16, dim)
			for i := range query {
				query[i] = int16(rng.Uint32())
			}
			rows := make([]byte, offset+max(count-1, 0)*stride+dim)[offset:]
			for i := range rows {
				rows[i] = byte(rng.Uint32())
			}
			// The extra element detects a write past the end.
			got, want := make([]int32, count+1), make([]int32, count+1)
			Dots(got[:count], query, rows, stride)
			dotsPortable(want[:count], query, rows, stride)
			if !slices.Equal(got, want) {
				t.Fatalf("%d rows of %d elements: got %v, want %v", count, dim, got, want)
			}
		}
	}
}

func TestSumAgreesWithPortable(t *testing.T) {
	rng := rand.New(rand.NewPCG(2, 2))
	for _, scale := range []float32{1, math.MaxFloat32, 1e-42} {
		for n := range 200 {
			a, b := make([]float32, n+1)[1:], make([]float32, n)
			for i := range a {
				a[i], b[i] = (2*rng.Float32()-1)*scale, (2*rng.Float32()-1)*scale
			}
			got, want := Sum(a, b), sumPortable(Sums{}, a, b)
			diff := math.Abs(got.AB-want.AB) + math.Abs(got.AA-want.AA) + math.Abs(got.BB-want.BB) + math.Abs(got.SquaredL2-want.SquaredL2)
			if !(diff <= 1e-13*(want.AA+want.BB)) {
				t.Fatalf("%d elements of scale %g: got %+v, want %+v", n, scale, got, want)
			}
		}
	}
}

func BenchmarkDots(b *testing.B) {
	const dim, stride, count = 384, 408, 128
	out, query, rows := make([]int32, count), make([]int16, dim), make([]byte, count*stride)
	b.SetBytes(count * dim)
	for b.Loop() {
		Dots(out, query, rows, stride)
	}
}
