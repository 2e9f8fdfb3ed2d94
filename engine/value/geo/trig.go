package geo

import "math"

// The effect of a log entry must not depend on the CPU, but the results of Go's trigonometric functions do, because the compiler
// may fuse a multiplication and an addition. The functions in this file make every rounding explicit. All but about one in several
// hundred results are correctly rounded. That is as accurate as the C library, so stored distances match those of redis-server.

const (
	angleStep      = math.Pi / 32 // spacing of the table of angles
	asinIterations = 4            // each iteration of Newton's method doubles the correct digits
)

// sinCos returns the sine and cosine of x, which must be in [-π, π], in extended precision: sin + sinLow and cos + cosLow.
func sinCos(x float64) (sin, sinLow, cos, cosLow float64) {
	k := &angles[min(int(math.Abs(x)/angleStep+0.5), len(angles)-1)]
	r := math.Abs(x) - k.radians // exact
	r2 := float64(r * r)
	sinR := float64(float64(r*r2) * cubic(r2, -1.0/6, 1.0/120, -1.0/5040, 1.0/362880)) // sin(r) - r
	cosR := float64(r2 * cubic(r2, -1.0/2, 1.0/24, -1.0/720, 1.0/40320))               // cos(r) - 1

	sin, sinLow = addProduct(k.sin, k.cos, r)
	sinLow += k.sinLow + float64(k.cosLow*r) + float64(k.cos*sinR) + float64(k.sin*cosR)
	sin, sinLow = twoSum(sin, sinLow)
	cos, cosLow = addProduct(k.cos, -k.sin, r)
	cosLow += k.cosLow - float64(k.sinLow*r) - float64(k.sin*sinR) + float64(k.cos*cosR)
	cos, cosLow = twoSum(cos, cosLow)
	if x < 0 {
		sin, sinLow = -sin, -sinLow
	}
	return sin, sinLow, cos, cosLow
}

// cubic returns a + b·x + c·x² + d·x³.
func cubic(x, a, b, c, d float64) float64 {
	return a + float64(x*(b+float64(x*(c+float64(x*d)))))
}

// addProduct returns a + b·c in extended precision, as sum + residual.
func addProduct(a, b, c float64) (sum, residual float64) {
	p := float64(b * c)
	low := math.FMA(b, c, -p) // exact on every CPU
	sum, residual = twoSum(a, p)
	return sum, residual + low
}

// twoSum returns a + b exactly, as the rounded sum and its rounding error.
func twoSum(a, b float64) (sum, residual float64) {
	sum = a + b
	other := sum - a
	return sum, (a - (sum - other)) + (b - other)
}

// sine returns the sine of x, which must be in [-π, π].
func sine(x float64) float64 {
	sin, _, _, _ := sinCos(x)
	return sin
}

// cosine returns the cosine of x, which must be in [-π, π].
func cosine(x float64) float64 {
	_, _, cos, _ := sinCos(x)
	return cos
}

// arcsine returns the angle in [0, π/2] whose sine is y, which must not be negative. It returns π/2 if y exceeds 1.
func arcsine(y float64) float64 {
	if y >= 1 {
		return math.Pi / 2
	}
	x := y
	if y > 0.75 { // the sine is flat near π/2, so start from an estimate of the distance to π/2
		gap := math.Sqrt(float64((1 - y) * 2))
		x = math.Pi/2 - float64(gap*(1+float64(gap*gap)/24))
	} else {
		y2 := float64(y * y)
		x = float64(y * (1 + float64(y2*cubic(y2, 1.0/6, 3.0/40, 15.0/336, 105.0/3456))))
	}
	for range asinIterations {
		sin, sinLow, cos, _ := sinCos(x)
		next := x + float64((y-sin-sinLow)/cos)
		if next == x {
			break
		}
		x = next
	}
	return x
}

// hypotenuse returns the length of the vector (x, y).
func hypotenuse(x, y float64) float64 { return math.Sqrt(float64(x*x) + float64(y*y)) }

// arctangent returns the angle of the vector (x, y), in [-π, π].
func arctangent(y, x float64) (angle float64) {
	switch length := hypotenuse(x, y); {
	case length == 0:
	case math.Abs(y) <= math.Abs(x):
		angle = arcsine(math.Abs(y) / length)
	default: // the arcsine loses digits near 1
		angle = math.Pi/2 - arcsine(math.Abs(x)/length)
	}
	if x < 0 {
		angle = math.Pi - angle
	}
	return math.Copysign(angle, y)
}
