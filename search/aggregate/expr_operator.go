package aggregate

import "math"

// The precedence of operators, from the loosest. The operand of ! extends over comparisons, so !a == b is !(a == b). A
// sign binds tightest, so -2^2 is 4. Both are as in Redis.
const (
	orPrecedence = iota + 1
	andPrecedence
	comparePrecedence
	sumPrecedence
	productPrecedence
	powerPrecedence
	signPrecedence
)

type operator struct {
	precedence int
	apply      func(a, b Value) (Value, error)
}

var binaryOperators = map[string]operator{
	"||": {orPrecedence, func(a, b Value) (Value, error) { return boolValue(a.isTrue() || b.isTrue()), nil }},
	"&&": {andPrecedence, func(a, b Value) (Value, error) { return boolValue(a.isTrue() && b.isTrue()), nil }},
	"==": {comparePrecedence, func(a, b Value) (Value, error) { return boolValue(equal(a, b)), nil }},
	"!=": {comparePrecedence, func(a, b Value) (Value, error) { return boolValue(!equal(a, b)), nil }},
	"<":  ordering(func(x, y float64) bool { return x < y }),
	"<=": ordering(func(x, y float64) bool { return x <= y }),
	">":  ordering(func(x, y float64) bool { return x > y }),
	">=": ordering(func(x, y float64) bool { return x >= y }),
	"+":  arithmetic(sumPrecedence, func(x, y float64) float64 { return x + y }),
	"-":  arithmetic(sumPrecedence, func(x, y float64) float64 { return x - y }),
	"*":  arithmetic(productPrecedence, func(x, y float64) float64 { return x * y }),
	"/":  arithmetic(productPrecedence, func(x, y float64) float64 { return x / y }),
	"%":  arithmetic(productPrecedence, math.Mod),
	"^":  arithmetic(powerPrecedence, math.Pow),
}

func arithmetic(precedence int, f func(x, y float64) float64) operator {
	return operator{precedence, func(a, b Value) (Value, error) {
		x, y, ok := toNumbers(a, b)
		if !ok {
			return Value{}, errorf("Could not convert value to a number")
		}
		return NumberValue(f(x, y)), nil
	}}
}

// equal implements ==. A number equals no value that is not one.
func equal(a, b Value) bool {
	if a.Kind == Number || b.Kind == Number {
		x, y, ok := toNumbers(a, b)
		return ok && x == y
	}
	return Compare(a, b) == 0
}

// ordering returns a comparison operator. Null is less than all other values. Comparing a number with any other value
// that is not one is an error, and comparing it with NaN is false.
func ordering(holds func(x, y float64) bool) operator {
	return operator{comparePrecedence, func(a, b Value) (Value, error) {
		if a.Kind == Null || b.Kind == Null || a.Kind != Number && b.Kind != Number {
			return boolValue(holds(float64(Compare(a, b)), 0)), nil
		}
		x, y, ok := toNumbers(a, b)
		if ok {
			return boolValue(holds(x, y)), nil
		}
		if a.Kind == Number {
			a = b
		}
		return Value{}, errorf("Error converting string '%s' to number", a.Text)
	}}
}
