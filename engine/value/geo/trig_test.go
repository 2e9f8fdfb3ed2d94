package geo

import (
	"math"
	"math/big"
	"math/rand/v2"
	"testing"
)

const precision = 300

// bigSinCos adds up the series.
func bigSinCos(x float64) (sin, cos *big.Float) {
	term := big.NewFloat(1).SetPrec(precision)
	sin, cos = new(big.Float).SetPrec(precision), new(big.Float).SetPrec(precision)
	cos.Add(cos, term)
	at := new(big.Float).SetPrec(precision).SetFloat64(x)
	for n := 1; n < 80; n++ {
		term.Mul(term, at)
		term.Quo(term, new(big.Float).SetPrec(precision).SetInt64(int64(n)))
		sum := sin
		if n%2 == 0 {
			sum = cos
		}
		if n%4 < 2 {
			sum.Add(sum, term)
		} else {
			sum.Sub(sum, term)
		}
	}
	return sin, cos
}

func nearest(x *big.Float) (near, rest float64) {
	near, _ = x.Float64()
	left := new(big.Float).SetPrec(precision).Sub(x, new(big.Float).SetFloat64(near))
	rest, _ = left.Float64()
	return near, rest
}

func TestAngles(t *testing.T) {
	for i, a := range angles {
		sin, cos := bigSinCos(a.radians)
		s, sRest := nearest(sin)
		c, cRest := nearest(cos)
		if want := (angle{a.radians, s, sRest, c, cRest}); a != want || math.Abs(a.radians-float64(i)*angleStep) > 1e-15 {
			t.Errorf("%d: %+v, not %+v", i, a, want)
		}
	}
}

// TestNearest compares with the exact values: at most one in a hundred is not the nearest number, and then it is the next one.
func TestNearest(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	const tries = 5000
	off := map[string]int{}
	note := func(what string, x, got, want float64) {
		if got == want {
			return
		}
		if off[what]++; math.Nextafter(got, want) != want {
			t.Errorf("%s of %v: %v, not %v", what, x, got, want)
		}
	}
	for range tries {
		x := (r.Float64()*2 - 1) * math.Pi
		if r.IntN(2) == 0 {
			x = math.Ldexp(x, -r.IntN(40))
		}
		sin, cos := bigSinCos(x)
		wantSin, _ := sin.Float64()
		wantCos, _ := cos.Float64()
		note("sine", x, sine(x), wantSin)
		note("cosine", x, cosine(x), wantCos)
		y := r.Float64()
		if r.IntN(2) == 0 {
			y = math.Ldexp(y, -r.IntN(40))
		}
		got := arcsine(y)
		// The exact angle is got + (y - sin(got)) / cos(got), but for far less than a rounding.
		sin, cos = bigSinCos(got)
		missing := new(big.Float).SetPrec(precision).Sub(new(big.Float).SetFloat64(y), sin)
		missing.Quo(missing, cos)
		want, _ := missing.Add(missing, new(big.Float).SetFloat64(got)).Float64()
		note("arcsine", y, got, want)
	}
	for what, n := range off {
		if n > tries/100 {
			t.Errorf("%s: %d of %d are not the nearest number", what, n, tries)
		}
	}
	if arcsine(0) != 0 || arcsine(1) != math.Pi/2 || sine(0) != 0 || cosine(0) != 1 {
		t.Error("the ends")
	}
}

func BenchmarkSinCos(b *testing.B) {
	for i := 0; b.Loop(); i++ {
		sinCos(float64(i%1000) / 400)
	}
}

func BenchmarkArcsine(b *testing.B) {
	for i := 0; b.Loop(); i++ {
		arcsine(float64(i%1000) / 1000)
	}
}
