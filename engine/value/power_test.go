package value

import (
	"math"
	"math/rand/v2"
	"testing"
)

// TestPow freezes some powers: replicas have to agree on them.
func TestPow(t *testing.T) {
	for _, c := range [][3]float64{
		{2, -1, 0.5}, {2, 0.5, math.Sqrt2}, {-2, 3, -8}, {-2, -2, 0.25}, {10, 22, 1e22}, {10, 308, 1e308}, {10, -5, 1e-5}, {1.5, 3, 3.375},
		{2, 1023, 0x1p1023}, {2, -1074, 0x1p-1074}, {0x1p-1074, 0.5, 0x1p-537}, {0, 0, 1}, {0, 2, 0}, {-1, 1e308, 1}, {0.5, 1e308, 0},
		{0, -1, math.Inf(1)}, {2, 1024, math.Inf(1)}, {10, 1e308, math.Inf(1)},
	} {
		if got := Pow(c[0], c[1]); got != c[2] {
			t.Errorf("%v to the power of %v is %v, not %v", c[0], c[1], got, c[2])
		}
	}
	if got := Pow(-8, 0.5); !math.IsNaN(got) {
		t.Errorf("the root of -8 is %v", got)
	}
}

// TestPowIsRoundedCorrectly compares with the powers that IEEE 754 defines exactly.
func TestPowIsRoundedCorrectly(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		x := math.Ldexp(0.5+random.Float64(), random.IntN(800)-400)
		for y, want := range map[float64]float64{1: x, 2: x * x, -1: 1 / x, 0.5: math.Sqrt(x)} {
			if got := Pow(x, y); got != want {
				t.Fatalf("%v to the power of %v is %v, not %v", x, y, got, want)
			}
		}
	}
}

func TestPowInts(t *testing.T) {
	for _, c := range [][3]int64{{5, 2, 25}, {0, 0, 1}, {-2, 63, math.MinInt64}, {-1, math.MaxInt64, -1}, {3, 39, 4052555153018976267}} {
		if got, ok := PowInts(c[0], c[1]); !ok || got != c[2] {
			t.Errorf("%d to the power of %d is %d, %v", c[0], c[1], got, ok)
		}
	}
	for _, c := range [][2]int64{{2, 63}, {3, 40}, {2, -1}, {2, math.MaxInt64}} {
		if got, ok := PowInts(c[0], c[1]); ok {
			t.Errorf("%d to the power of %d is %d", c[0], c[1], got)
		}
	}
}
