package script

import "math"

var mathLibrary = library{
	{"abs", unaryFunc(math.Abs)}, {"acos", seriesFunc(acos)}, {"asin", seriesFunc(asin)}, {"atan2", mathAtan2},
	{"atan", seriesFunc(atan)}, {"ceil", unaryFunc(math.Ceil)}, {"cosh", seriesFunc(cosh)}, {"cos", trigFunc(cos)},
	{"deg", unaryFunc(func(x float64) float64 { return x / radian })}, {"exp", seriesFunc(exp)},
	{"floor", unaryFunc(math.Floor)}, {"fmod", mathFmod}, {"frexp", mathFrexp},
	{"ldexp", mathLdexp}, {"log10", seriesFunc(log10)}, {"log", seriesFunc(log)}, {"max", mathMax}, {"min", mathMin},
	{"modf", mathModf}, {"pow", mathPow}, {"rad", unaryFunc(func(x float64) float64 { return x * radian })},
	{"random", mathRandom}, {"randomseed", mathRandomSeed}, {"sinh", seriesFunc(sinh)}, {"sin", trigFunc(sin)},
	{"sqrt", unaryFunc(math.Sqrt)}, {"tanh", seriesFunc(tanh)}, {"tan", trigFunc(tan)},
}

const radian = 3.14159265358979323846 / 180.0

// mathSteps is the cost of a math function that takes longer than a few additions.
const mathSteps = 20

// unaryFunc returns a native function that applies f to its numeric argument.
func unaryFunc(f func(x float64) float64) native {
	return func(c call) int { return c.returnOne(number(f(c.numberArg(0)))) }
}

// seriesFunc is like unaryFunc, but also spends the steps for evaluating a series.
func seriesFunc(f func(x float64) float64) native {
	return func(c call) int {
		x := c.numberArg(0)
		c.state.spendSteps(mathSteps)
		c.state.spendExtra(extraSeries)
		return c.returnOne(number(f(x)))
	}
}

// twoNumbers returns the first two arguments. Like redis-server, it checks the second one first.
func (c call) twoNumbers() (x, y float64) {
	y = c.numberArg(1)
	return c.numberArg(0), y
}

func mathAtan2(c call) int {
	x, y := c.twoNumbers()
	c.state.spendSteps(mathSteps)
	c.state.spendExtra(extraSeries)
	return c.returnOne(number(atan2(x, y)))
}

func mathPow(c call) int {
	x, y := c.twoNumbers()
	c.state.spendSteps(mathSteps)
	c.state.spendExtra(extraSeries)
	return c.returnOne(number(power(x, y)))
}

// mathFmod implements math.fmod. Its cost grows with the number of bits in the quotient.
func mathFmod(c call) int {
	x, y := c.twoNumbers()
	_, high := math.Frexp(x)
	_, low := math.Frexp(y)
	c.state.spendSteps(max(high-low, 0) / 8)
	c.state.spendExtra(extraValue + max(high-low, 0)/2)
	return c.returnOne(number(math.Mod(x, y)))
}

func mathFrexp(c call) int {
	m, e := math.Frexp(c.numberArg(0))
	return c.returnTwo(number(m), integer(e))
}

func mathLdexp(c call) int {
	power := c.intArg(1)
	return c.returnOne(number(math.Ldexp(c.numberArg(0), power)))
}

func mathModf(c call) int {
	x := c.numberArg(0)
	whole := math.Trunc(x)
	part := x - whole
	if x-x != 0 && x == x {
		part = 0
	}
	return c.returnTwo(number(whole), number(math.Copysign(part, x)))
}

func mathMax(c call) int {
	largest := c.numberArg(0)
	for i := 1; i < c.n; i++ {
		if x := c.numberArg(i); x > largest {
			largest = x
		}
	}
	return c.returnOne(number(largest))
}

func mathMin(c call) int {
	smallest := c.numberArg(0)
	for i := 1; i < c.n; i++ {
		if x := c.numberArg(i); x < smallest {
			smallest = x
		}
	}
	return c.returnOne(number(smallest))
}

// random is the state of redis-server's generator, drand48. It has 48 bits, and each output is the upper 31.
type random uint64

// newRandom returns the generator's state after srand48(seed).
func newRandom(seed int32) random { return random(uint32(seed))<<16 | 0x330e }

const randomMax = math.MaxInt32

func (r *random) next() int {
	*r = (*r*0x5deece66d + 0xb) & (1<<48 - 1)
	return int(*r >> 17)
}

// DrewRandom reports whether the last run has called math.random.
func (s *State) DrewRandom() bool { return s.drewRandom }

func mathRandom(c call) int {
	c.state.drewRandom = true
	r := float64(c.state.random.next()%randomMax) / randomMax
	switch c.n {
	case 0:
		return c.returnOne(number(r))
	case 1:
		high := c.intArg(0)
		if high < 1 {
			c.badArgument(0, "interval is empty")
		}
		return c.returnOne(number(math.Floor(r*float64(high)) + 1))
	case 2:
		low, high := c.intArg(0), c.intArg(1)
		if low > high {
			c.badArgument(1, "interval is empty")
		}
		return c.returnOne(number(math.Floor(r*float64(int32(high-low+1))) + float64(low)))
	}
	c.fail("wrong number of arguments")
	return 0
}

func mathRandomSeed(c call) int {
	c.state.random = newRandom(int32(c.intArg(0)))
	return 0
}
