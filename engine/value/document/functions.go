package document

import (
	"math"
	"slices"
	"unicode/utf8"

	"github.com/larder-db/larder/engine/value"
)

// A function computes a result from its arguments. The result is empty if their number or types are wrong.
//
// Functions run in Apply, and must be deterministic. They therefore use only operations that IEEE 754 defines exactly, and round
// each product before adding it.
type function func(f *finder, args []result) result

var functions = map[string]function{
	"length": funcLength, "count": funcCount, "value": funcValue, "keys": funcKeys, "concat": funcConcat, "append": funcAppend,
	"match": matchFunc(true, nil), "search": matchFunc(false, nil),
	"abs": funcAbs, "ceiling": roundingFunc(math.Ceil), "floor": roundingFunc(math.Floor),
	"first": fixedIndexFunc(0), "last": fixedIndexFunc(-1), "index": funcIndex,
	"min": aggregateFunc(slices.Min), "max": aggregateFunc(slices.Max), "sum": aggregateFunc(sum), "avg": aggregateFunc(mean), "stddev": aggregateFunc(standardDeviation),
}

func singleResult(node []byte) result { return result{nodes: [][]byte{node}} }

func intResult(n int64) result { return singleResult(AppendInt(nil, n)) }

func boolResult(b bool) result {
	if b {
		return singleResult([]byte{byte(True)})
	}
	return singleResult([]byte{byte(False)})
}

// floatResult returns x as a result, or an empty result if x is infinite or NaN.
func floatResult(x float64) result {
	if math.IsInf(x, 0) || math.IsNaN(x) {
		return result{}
	}
	return singleResult(AppendFloat(nil, x))
}

// isKind reports whether r is a single node of the given kind.
func (r result) isKind(kind Kind) bool { return r.isSingle() && KindOf(r.nodes[0]) == kind }

// isSingle reports whether r is exactly one node, and not a list.
func (r result) isSingle() bool { return len(r.nodes) == 1 && !r.list }

func (r result) isNumber() bool { return r.isSingle() && IsNumeric(r.nodes[0]) }

// truncatedInt returns a numeric node's value without its fraction, clamped to the range of an int32, which covers every length.
func truncatedInt(node []byte) int { return int(max(min(Float(node), math.MaxInt32), math.MinInt32)) }

// elements returns the elements of array, or nil if the budget is exhausted.
func (f *finder) elements(array []byte) (nodes [][]byte) {
	if f.Work += workPerNode * Len(array); f.Work > maxWork || !f.Hold(sliceSize*Len(array)) {
		return nil
	}
	nodes = make([][]byte, 0, Len(array))
	f.forEachOperand(array, func(_, node []byte) bool {
		nodes = append(nodes, node)
		return !isStub(array) || f.Hold(len(node))
	})
	return nodes
}

// eachElement calls yield with the elements of a result that is an array or a list, until yield returns false.
func (f *finder) eachElement(r result, yield func(node []byte) bool) {
	switch {
	case r.list:
		for _, node := range r.nodes {
			if !yield(node) {
				return
			}
		}
	case r.isKind(Array):
		if f.Work += workPerNode * Len(r.nodes[0]); f.Work <= maxWork {
			f.forEachOperand(r.nodes[0], func(_, node []byte) bool { return yield(node) })
		}
	}
}

// reserve charges the work and memory for a new value of size bytes, and reports whether the value may be created.
func (f *finder) reserve(size int) bool {
	if f.Work += size / 8; size > MostBytes {
		f.Work += maxWork
	}
	return f.Work <= maxWork && f.Hold(size)
}

// buildArray returns an array of the given nodes, with stubs replaced by their contents. The result is empty only if the budget is
// exhausted or the document is malformed.
func (f *finder) buildArray(nodes [][]byte) result {
	size := headerSize
	for _, node := range nodes {
		size += Size(node)
	}
	if !f.reserve(size) {
		return result{}
	}
	array := beginContainer(make([]byte, 0, size), Array)
	for _, node := range nodes {
		if isStub(node) {
			at := stubOffset(node)
			f.tree.forEachPart(at, at+Size(node), func(part []byte) { array = append(array, part...) })
		} else {
			array = append(array, node[:Size(node)]...)
		}
	}
	endContainer(array, 0, len(nodes))
	if f.tree.flat == nil {
		if _, ok := checkNode(array, math.MaxInt); !ok {
			f.fail(errMalformed)
			return result{}
		}
	}
	return singleResult(array)
}

// length returns the number of characters in a string, or of children in a container. ok is false for other nodes.
func (f *finder) length(node []byte) (n int, ok bool) {
	switch KindOf(node) {
	case String:
		f.Work += Len(node) / 16
		return utf8.RuneCount(Text(node)), true
	case Array, Object:
		return Len(node), true
	}
	return 0, false
}

// arithmeticFunc returns the function for one of the operators + - * / %. Two integers give an integer, except in a division and on
// overflow.
func arithmeticFunc(symbol byte) function {
	return func(f *finder, args []result) result {
		if !args[0].isNumber() || !args[1].isNumber() {
			return result{}
		}
		a, b := args[0].nodes[0], args[1].nodes[0]
		if KindOf(a) == Integer && KindOf(b) == Integer {
			if n, ok := intArithmetic(symbol, Int(a), Int(b)); ok {
				return intResult(n)
			}
		}
		switch x, y := Float(a), Float(b); symbol {
		case '+':
			return floatResult(x + y)
		case '-':
			return floatResult(x - y)
		case '*':
			return floatResult(x * y)
		case '/':
			return floatResult(x / y)
		default:
			_, high := math.Frexp(x)
			_, low := math.Frexp(y)
			f.Work += max(high-low, 0) // math.Mod takes a step for each bit of the quotient
			f.Spend(max(high-low, 0) * subnormalPenalty(y))
			return floatResult(math.Mod(x, y))
		}
	}
}

// subnormalPenalty returns the extra work of an operation on x. CPUs are slow on subnormal numbers.
func subnormalPenalty(x float64) int {
	if math.Abs(x) < 0x1p-1022 {
		return 3
	}
	return 0
}

// intArithmetic applies the operator symbol to two integers. ok is false for a division, for a remainder modulo 0, and on overflow.
func intArithmetic(symbol byte, a, b int64) (n int64, ok bool) {
	switch {
	case symbol == '+':
		return value.AddInts(a, b)
	case symbol == '-':
		return a - b, (a-b < a) == (b > 0)
	case symbol == '*':
		return value.MultiplyInts(a, b)
	case symbol == '%' && b != 0:
		return a % b, true
	}
	return 0, false
}

// funcLength implements length(): the length of a string, a container or a list.
func funcLength(f *finder, args []result) result {
	if len(args) == 1 && args[0].list {
		return funcCount(f, args)
	}
	if len(args) == 1 && args[0].isSingle() {
		if n, ok := f.length(args[0].nodes[0]); ok {
			return intResult(int64(n))
		}
	}
	return result{}
}

// funcCount implements count(): the number of nodes in its argument.
func funcCount(_ *finder, args []result) result {
	if len(args) != 1 {
		return result{}
	}
	return intResult(int64(len(args[0].nodes)))
}

// funcValue implements value(): the only node of its argument, or nothing if there is not exactly one.
func funcValue(_ *finder, args []result) result {
	if len(args) != 1 || len(args[0].nodes) != 1 {
		return result{}
	}
	return singleResult(args[0].nodes[0])
}

// funcKeys implements keys(): a list of the member names of all objects in its argument.
func funcKeys(f *finder, args []result) result {
	if len(args) != 1 {
		return result{}
	}
	names := result{list: true}
	for _, node := range args[0].nodes {
		if KindOf(node) != Object || f.Work > maxWork {
			continue
		}
		f.forEachOperand(node, func(name, _ []byte) bool {
			if f.Work += workPerNode; f.reserve(len(name)) && f.Hold(sliceSize) {
				names.nodes = append(names.nodes, AppendString(nil, name))
			}
			return true
		})
	}
	return names
}

// funcConcat implements concat(): the concatenation of one or more strings.
func funcConcat(f *finder, args []result) result {
	texts, size := make([][]byte, len(args)), 0
	for i, arg := range args {
		if !arg.isKind(String) {
			return result{}
		}
		texts[i] = Text(arg.nodes[0])
		size += len(texts[i])
	}
	if len(args) == 0 || !f.reserve(size) {
		return result{}
	}
	return singleResult(AppendString(nil, slices.Concat(texts...)))
}

// funcAppend implements append(). It returns a list of the first argument's elements (or its nodes, if it is not an array),
// followed by one value for each further argument. An argument with several nodes is appended as an array.
func funcAppend(f *finder, args []result) result {
	if len(args) < 2 {
		return result{}
	}
	nodes := args[0].nodes
	if args[0].isKind(Array) {
		nodes = f.elements(nodes[0])
	}
	f.Work += workPerNode * len(nodes)
	f.Hold(sliceSize * len(nodes))
	nodes = slices.Clip(nodes) // the slice may belong to a literal
	for _, arg := range args[1:] {
		if arg.list || len(arg.nodes) > 1 {
			arg = f.buildArray(arg.nodes)
		}
		if len(arg.nodes) == 0 {
			return result{}
		}
		nodes = append(nodes, arg.nodes[0])
	}
	return result{nodes: nodes, list: true}
}

// anchored returns the regular expression text, anchored at both ends if whole is set.
func anchored(text []byte, whole bool) []byte {
	if !whole {
		return text
	}
	return slices.Concat([]byte(`\A(?:`), text, []byte(`)\z`))
}

// matchFunc returns the implementation of match() if whole is set, and of search() otherwise. compiled is the pattern if that is a
// literal, and nil if it must be compiled for each call.
func matchFunc(whole bool, compiled *pattern) function {
	return func(f *finder, args []result) result {
		if len(args) != 2 || !args[0].isKind(String) || !args[1].isKind(String) {
			return result{}
		}
		pattern := compiled
		if text := Text(args[1].nodes[0]); len(text) > maxPatternBytes {
			return boolResult(false)
		} else if pattern == nil {
			pattern = f.compileCached(anchored(text, whole))
		}
		return boolResult(f.matches(pattern, Text(args[0].nodes[0])))
	}
}

// funcAbs implements abs(). The result is empty for MinInt64.
func funcAbs(_ *finder, args []result) result {
	if len(args) != 1 || !args[0].isNumber() {
		return result{}
	}
	switch node := args[0].nodes[0]; {
	case KindOf(node) == Number:
		return floatResult(math.Abs(Float(node)))
	case Float(node) >= 0:
		return args[0]
	case Int(node) == math.MinInt64:
		return result{}
	default:
		return intResult(-Int(node))
	}
}

// roundingFunc returns the implementation of ceiling() or floor(). The result has the same kind as the argument.
func roundingFunc(round func(float64) float64) function {
	return func(_ *finder, args []result) result {
		switch {
		case len(args) != 1 || !args[0].isNumber():
			return result{}
		case args[0].isKind(Number):
			return floatResult(round(Float(args[0].nodes[0])))
		}
		return args[0]
	}
}

// fixedIndexFunc returns a function that selects element i of its argument, for first() and last().
func fixedIndexFunc(i int64) function {
	index := intResult(i)
	return func(f *finder, args []result) result { return funcIndex(f, append(args, index)) }
}

// funcIndex implements index(): the element of an array or list at an index, which counts from the end if it is negative.
func funcIndex(f *finder, args []result) result {
	if len(args) != 2 || !args[1].isNumber() {
		return result{}
	}
	i, found := truncatedInt(args[1].nodes[0]), result{}
	if i < 0 && args[0].isKind(Array) {
		i += Len(args[0].nodes[0])
	} else if i < 0 {
		i += len(args[0].nodes)
	}
	f.eachElement(args[0], func(node []byte) bool {
		if i == 0 {
			found = singleResult(node)
		}
		i--
		return i >= 0
	})
	if len(found.nodes) > 0 && f.tree.flat == nil {
		f.Hold(min(len(found.nodes[0]), Size(found.nodes[0])))
	}
	return found
}

// aggregateFunc returns a function that applies reduce to an array or list. The result is empty unless there is at least one
// element and all are numbers.
func aggregateFunc(reduce func([]float64) float64) function {
	return func(f *finder, args []result) result {
		if len(args) != 1 {
			return result{}
		}
		var numbers []float64
		f.eachElement(args[0], func(node []byte) bool {
			if !IsNumeric(node) || !f.Hold(8) {
				numbers = nil
				return false
			}
			numbers = append(numbers, Float(node))
			return true
		})
		if len(numbers) == 0 {
			return result{}
		}
		return floatResult(reduce(numbers))
	}
}

func sum(numbers []float64) (total float64) {
	for _, x := range numbers {
		total += x
	}
	return total
}

func mean(numbers []float64) float64 { return sum(numbers) / float64(len(numbers)) }

// standardDeviation returns the population standard deviation of numbers.
func standardDeviation(numbers []float64) float64 {
	average, squares := mean(numbers), 0.0
	for _, x := range numbers {
		squares += float64((x - average) * (x - average))
	}
	return math.Sqrt(squares / float64(len(numbers)))
}
