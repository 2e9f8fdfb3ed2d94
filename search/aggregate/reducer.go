package aggregate

import (
	"bytes"
	"math"
	"strings"
)

// reducer computes one property of one group.
type reducer interface {
	// add takes a row and the value of the reducer's property, which is null if the row lacks it. It returns the change
	// of the reducer's heap size.
	add(v Value, row Row, r *run) (growth int)
	// result is called once, after the last add.
	result(r *run) (Value, error)
}

// reducerSpec is a parsed REDUCE clause.
type reducerSpec struct {
	property string // unused by COUNT
	alias    string
	create   func() reducer
}

// unaryReducers holds the reducers whose only argument is a property.
var unaryReducers = map[string]func() reducer{
	"COUNT_DISTINCT":    func() reducer { return &distinctCounter{} },
	"COUNT_DISTINCTISH": func() reducer { return &distinctEstimator{} },
	"SUM":               func() reducer { return &summer{} },
	"AVG":               func() reducer { return &summer{average: true} },
	"MIN":               func() reducer { return &minimum{math.Inf(1)} },
	"MAX":               func() reducer { return &maximum{math.Inf(-1)} },
	"STDDEV":            func() reducer { return &deviation{} },
	"TOLIST":            func() reducer { return &lister{} },
}

// parseReducer parses "function count argument ... [AS name]".
func (p *parser) parseReducer() (reducerSpec, error) {
	name, err := p.args.next("REDUCE")
	if err != nil {
		return reducerSpec{}, err
	}
	args, err := p.args.list(name)
	if err != nil {
		return reducerSpec{}, err
	}
	spec, err := p.parseReducerArguments(name, args)
	if err != nil {
		return reducerSpec{}, err
	}
	if p.args.accept("AS") {
		spec.alias, err = p.args.next("AS")
	} else {
		spec.alias = generatedAlias(name, args)
	}
	return spec, err
}

// generatedAlias returns Redis's name for a reducer without AS, such as "__generated_aliasquantileprice,0.5".
func generatedAlias(name string, args arguments) string {
	trimmed := make([][]byte, len(args))
	for i, arg := range args {
		trimmed[i] = bytes.TrimLeft(arg, "@")
	}
	return "__generated_alias" + lowerASCII(name+string(bytes.Join(trimmed, []byte(","))))
}

func (p *parser) parseReducerArguments(name string, args arguments) (spec reducerSpec, err error) {
	canonical := upperASCII(name)
	var parseRest func(*arguments) (func() reducer, error)
	switch canonical {
	case "COUNT":
		if len(args) > 0 {
			return spec, errorf("Count accepts 0 values only")
		}
		return reducerSpec{create: func() reducer { return &counter{} }}, nil
	case "QUANTILE":
		parseRest = parseQuantile
	case "RANDOM_SAMPLE":
		parseRest = parseRandomSample
	case "FIRST_VALUE":
		parseRest = p.parseFirstValue
	default:
		if spec.create = unaryReducers[canonical]; spec.create == nil {
			return spec, errorf("No such reducer: %s", name)
		}
	}
	if spec.property, err = p.parseReducerProperty(canonical, &args); err != nil {
		return spec, err
	}
	if parseRest != nil {
		if spec.create, err = parseRest(&args); err != nil {
			return spec, err
		}
	}
	if len(args) > 0 {
		return spec, errorf("Unknown argument `%s` for %s", string(args[0]), canonical)
	}
	return spec, nil
}

// parseReducerProperty consumes the name of a property. The @ is optional.
func (p *parser) parseReducerProperty(reducerName string, args *arguments) (string, error) {
	name, err := args.next(reducerName)
	if err != nil {
		return "", errorf("Missing arguments for %s", reducerName)
	}
	name = strings.TrimPrefix(name, "@")
	return name, p.useProperty(name, noReducerProperty)
}

// parseQuantile parses "fraction [resolution]". The result is exact, so the resolution is ignored.
func parseQuantile(args *arguments) (func() reducer, error) {
	arg, err := args.next("QUANTILE")
	if err != nil {
		return nil, err
	}
	fraction, ok := StringValue(arg).toNumber()
	if !ok {
		return nil, errBadType("QUANTILE")
	}
	if !(fraction >= 0 && fraction <= 1) {
		return nil, errorf("Percentage must be between 0.0 and 1.0")
	}
	if len(*args) > 0 {
		if _, err := args.count("<resolution>"); err != nil {
			return nil, err
		}
	}
	return func() reducer { return &quantile{fraction: fraction} }, nil
}

func parseRandomSample(args *arguments) (func() reducer, error) {
	size, err := args.count("<sample size>")
	if err != nil {
		return nil, err
	}
	if size > MaxSampleSize {
		return nil, errorf("Sample size too large")
	}
	return func() reducer { return &sampler{size: size} }, nil
}

// parseFirstValue parses "[BY property [ASC | DESC]]".
func (p *parser) parseFirstValue(args *arguments) (func() reducer, error) {
	if !args.accept("BY") {
		return func() reducer { return &firstValue{} }, nil
	}
	property, err := p.parseReducerProperty("FIRST_VALUE", args)
	if err != nil {
		return nil, err
	}
	key := &sortKey{property: property, descending: !args.accept("ASC") && args.accept("DESC")}
	return func() reducer { return &firstValueBy{key: key} }, nil
}
