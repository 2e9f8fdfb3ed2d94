package value

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math"
	"testing"
)

// TestLnIsReproducible checks the exact bits of Ln. Filters and sketches derive their sizes from it, so replicas would
// diverge if any CPU or version rounded differently. The expected values follow from Ln's formula in IEEE 754 arithmetic
// without fused multiply-add, and must never be updated.
func TestLnIsReproducible(t *testing.T) {
	for _, c := range []struct {
		x    float64
		bits uint64
	}{
		{5e-324, 0xc0874385446d71c3},
		{1e-9, 0xc034b927f32bffb8},
		{0.01, 0xc0126bb1bbb55515},
		{0.5, 0xbfe62e42fefa39ef},
		{0.7071, 0xbfd62e6b3842a25e},
		{0.7072, 0xbfd62c1a17840100},
		{0.9999999999999999, 0xbca0000000000000},
		{1, 0x0000000000000000},
		{1.0000000000000002, 0x3cb0000000000000},
		{2, 0x3fe62e42fefa39ef},
		{10, 0x40026bb1bbb55515},
		{1e6, 0x402ba18a998fffa0},
		{1.7976931348623157e308, 0x40862e42fefa39ef},
	} {
		if got := math.Float64bits(Ln(c.x)); got != c.bits {
			t.Errorf("Ln(%g) has the bits %#x, want %#x", c.x, got, c.bits)
		}
	}

	var results []byte
	for x := 1e-300; x < 1e300; x *= 1.07 {
		results = binary.BigEndian.AppendUint64(results, math.Float64bits(Ln(x)))
	}
	const want = "e35d946cb9756d293aa2e657430b9299ad13cd0856bb332788a5f8a8d10f4143"
	if got := fmt.Sprintf("%x", sha256.Sum256(results)); got != want {
		t.Errorf("the results from 1e-300 to 1e300 have the SHA-256 %s, want %s", got, want)
	}
}

// TestLnIsAccurate compares with math.Log, whose last bits depend on the platform.
func TestLnIsAccurate(t *testing.T) {
	for x := 1e-300; x < 1e300; x *= 1.7 {
		if got, want := Ln(x), math.Log(x); math.Abs(got-want) > 4e-16*math.Max(math.Abs(want), 1) {
			t.Errorf("Ln(%g) = %v, want %v", x, got, want)
		}
	}
}
