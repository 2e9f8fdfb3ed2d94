package aggregate

import (
	"math"
	"time"

	"github.com/larder-db/larder/search/text"
)

// function describes a function that expressions can call.
type function struct {
	minArgs, maxArgs int
	stringArgs       int // the number of leading arguments that must be strings
	// call must not keep args. It is nil for the functions that have their own kind of node.
	call func(e *evaluator, args []Value) (Value, error)
}

var functions = map[string]function{
	"exists": {1, 1, 0, nil},
	"case":   {3, 3, 0, nil},

	"abs":   mathFunction(math.Abs),
	"ceil":  mathFunction(math.Ceil),
	"exp":   mathFunction(math.Exp),
	"floor": mathFunction(math.Floor),
	"log":   mathFunction(math.Log),
	"log2":  mathFunction(math.Log2),
	"sqrt":  mathFunction(math.Sqrt),

	"contains":   {2, 2, 2, callContains},
	"format":     {1, math.MaxInt, 1, callFormat},
	"lower":      caseFunction(text.Fold),
	"split":      {1, 3, 3, callSplit},
	"startswith": {2, 2, 2, callStartsWith},
	"strlen":     {1, 1, 1, callStrlen},
	"substr":     {3, 3, 1, callSubstr},
	"to_number":  {1, 1, 0, callToNumber},
	"to_str":     {1, 1, 0, callToStr},
	"upper":      caseFunction(text.Upper),

	"timefmt":     {1, 2, 0, callTimeFormat},
	"parsetime":   {2, 2, 2, callParseTime},
	"minute":      timeFunction(func(t time.Time) int64 { return t.Truncate(time.Minute).Unix() }),
	"hour":        timeFunction(func(t time.Time) int64 { return t.Truncate(time.Hour).Unix() }),
	"day":         timeFunction(func(t time.Time) int64 { return t.Truncate(24 * time.Hour).Unix() }),
	"month":       timeFunction(func(t time.Time) int64 { return time.Date(t.Year(), t.Month(), 1, 0, 0, 0, 0, time.UTC).Unix() }),
	"dayofweek":   timeFunction(func(t time.Time) int64 { return int64(t.Weekday()) }),
	"dayofmonth":  timeFunction(func(t time.Time) int64 { return int64(t.Day()) }),
	"dayofyear":   timeFunction(func(t time.Time) int64 { return int64(t.YearDay() - 1) }),
	"monthofyear": timeFunction(func(t time.Time) int64 { return int64(t.Month() - 1) }),
	"year":        timeFunction(func(t time.Time) int64 { return int64(t.Year()) }),

	"geodistance": {2, 4, 0, callGeoDistance},
}

// newCall returns the node for a call. Function names are not case-sensitive.
func newCall(name string, args []expr) (expr, error) {
	canonical := lowerASCII(name)
	f, ok := functions[canonical]
	switch n := len(args); {
	case canonical == "matched_terms":
		return nil, errorf("Function 'matched_terms' is not supported")
	case !ok:
		return nil, errorf("Unknown function name '%s'", name)
	case n != f.minArgs && f.minArgs == f.maxArgs:
		return nil, errorf("Function '%s' expects %d arguments, but got %d", canonical, f.minArgs, n)
	case n < f.minArgs && f.maxArgs == math.MaxInt:
		return nil, errorf("Function '%s' expects at least %d arguments, but got %d", canonical, f.minArgs, n)
	case n < f.minArgs || n > f.maxArgs:
		return nil, errorf("Function '%s' expects between %d and %d arguments, but got %d", canonical, f.minArgs, f.maxArgs, n)
	case canonical == "exists":
		return &existsExpr{args[0]}, nil
	case canonical == "case":
		return &caseExpr{args[0], args[1], args[2]}, nil
	}
	return &callExpr{canonical, f, args}, nil
}

func errArgumentType(name string, index int, expected string) error {
	return errorf("Invalid type for argument %d in function '%s'. Expected %s", index, name, expected)
}

// mathFunction returns a function of one number. Its result for other values is NaN.
func mathFunction(f func(float64) float64) function {
	return function{1, 1, 0, func(_ *evaluator, args []Value) (Value, error) {
		x, ok := args[0].toNumber()
		if !ok {
			return NumberValue(math.NaN()), nil
		}
		return NumberValue(f(x)), nil
	}}
}
