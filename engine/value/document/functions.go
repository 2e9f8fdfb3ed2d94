package document

import (
	"math"
	"slices"
	"unicode/utf8"

	"github.com/larder-db/larder/engine/value"
)

// A function computes a result of its arguments. The result is empty if their number or their types do not fit.
//
// Functions run in Apply. So they use only operations that IEEE 754 defines exactly, and round each product before they add it.
type function func(f *finder, args []result) result

var functions = map[string]function{
	"length": length, "count": count, "value": onlyValue, "keys": keys, "concat": concat, "append": appendValues,
	"match": matching(true, nil), "search": matching(false, nil),
	"abs": absolute, "ceiling": rounding(math.Ceil), "floor": rounding(math.Floor),
	"first": fixedElement(0), "last": fixedElement(-1), "index": element,
	"min": aggregate(slices.Min), "max": aggregate(slices.Max), "sum": aggregate(sum), "avg": aggregate(mean), "stddev": aggregate(deviation),
}

func single(node []byte) result { return result{nodes: [][]byte{node}} }

func integer(n int64) result { return single(AppendInt(nil, n)) }

func truth(yes bool) result {
	if yes {
		return single([]byte{byte(True)})
	}
	return single([]byte{byte(False)})
}

func finite(x float64) result {
	if math.IsInf(x, 0) || math.IsNaN(x) {
		return result{}
	}
	return single(AppendFloat(nil, x))
}

// is reports whether the result is one node of a kind.
func (r result) is(kind Kind) bool { return r.isSingle() && KindOf(r.nodes[0]) == kind }

func (r result) isSingle() bool { return len(r.nodes) == 1 && !r.list }

func (r result) isNumber() bool { return r.isSingle() && IsNumeric(r.nodes[0]) }

// wholePart is a number without its fraction, limited to a range that is wider than any length.
func wholePart(node []byte) int { return int(max(min(Float(node), math.MaxInt32), math.MinInt32)) }

// elements lists the elements of an array.
func (f *finder) elements(array []byte) (nodes [][]byte) {
	if f.Work += workOfNode * Len(array); f.Work > mostWork || !f.Hold(sliceSize*Len(array)) {
		return nil
	}
	nodes = make([][]byte, 0, Len(array))
	f.each(array, func(_, node []byte) bool {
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
	case r.is(Array):
		if f.Work += workOfNode * Len(r.nodes[0]); f.Work <= mostWork {
			f.each(r.nodes[0], func(_, node []byte) bool { return yield(node) })
		}
	}
}

// fits charges for a new value of a size, and reports whether it may be made.
func (f *finder) fits(size int) bool {
	if f.Work += size / 8; size > MostBytes {
		f.Work += mostWork
	}
	return f.Work <= mostWork && f.Hold(size)
}

// array makes an array of nodes. The result is empty only if the work is used up.
func (f *finder) array(nodes [][]byte) result {
	size := headerSize
	for _, node := range nodes {
		size += Size(node)
	}
	if !f.fits(size) {
		return result{}
	}
	array := begin(make([]byte, 0, size), Array)
	for _, node := range nodes {
		if isStub(node) {
			at := stubOffset(node)
			f.tree.parts(at, at+Size(node), func(part []byte) { array = append(array, part...) })
		} else {
			array = append(array, node[:Size(node)]...)
		}
	}
	end(array, 0, len(nodes))
	if f.tree.flat == nil {
		if _, ok := check(array, math.MaxInt); !ok {
			f.fail(errDamaged)
			return result{}
		}
	}
	return single(array)
}

// length counts the characters of a string, or the children of a container.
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

// arithmetic makes one of + - * / %. Two integers give an integer, except in a division and where 64 bits are too few.
func arithmetic(sign byte) function {
	return func(f *finder, args []result) result {
		if !args[0].isNumber() || !args[1].isNumber() {
			return result{}
		}
		a, b := args[0].nodes[0], args[1].nodes[0]
		if KindOf(a) == Integer && KindOf(b) == Integer {
			if n, ok := calculateInts(sign, Int(a), Int(b)); ok {
				return integer(n)
			}
		}
		switch x, y := Float(a), Float(b); sign {
		case '+':
			return finite(x + y)
		case '-':
			return finite(x - y)
		case '*':
			return finite(x * y)
		case '/':
			return finite(x / y)
		default:
			_, high := math.Frexp(x)
			_, low := math.Frexp(y)
			f.Work += max(high-low, 0) // math.Mod takes a step for each bit of the quotient
			f.Spend(max(high-low, 0) * slowness(y))
			return finite(math.Mod(x, y))
		}
	}
}

// slowness is the further work of an operation on a number. CPUs calculate slowly with subnormal numbers.
func slowness(x float64) int {
	if math.Abs(x) < 0x1p-1022 {
		return 3
	}
	return 0
}

func calculateInts(sign byte, a, b int64) (n int64, ok bool) {
	switch {
	case sign == '+':
		return value.AddInts(a, b)
	case sign == '-':
		return a - b, (a-b < a) == (b > 0)
	case sign == '*':
		return value.MultiplyInts(a, b)
	case sign == '%' && b != 0:
		return a % b, true
	}
	return 0, false
}

func length(f *finder, args []result) result {
	if len(args) == 1 && args[0].list {
		return count(f, args)
	}
	if len(args) == 1 && args[0].isSingle() {
		if n, ok := f.length(args[0].nodes[0]); ok {
			return integer(int64(n))
		}
	}
	return result{}
}

func count(_ *finder, args []result) result {
	if len(args) != 1 {
		return result{}
	}
	return integer(int64(len(args[0].nodes)))
}

func onlyValue(_ *finder, args []result) result {
	if len(args) != 1 || len(args[0].nodes) != 1 {
		return result{}
	}
	return single(args[0].nodes[0])
}

// keys lists the names of the members of all objects among the nodes.
func keys(f *finder, args []result) result {
	if len(args) != 1 {
		return result{}
	}
	names := result{list: true}
	for _, node := range args[0].nodes {
		if KindOf(node) != Object || f.Work > mostWork {
			continue
		}
		f.each(node, func(name, _ []byte) bool {
			if f.Work += workOfNode; f.fits(len(name)) && f.Hold(sliceSize) {
				names.nodes = append(names.nodes, AppendString(nil, name))
			}
			return true
		})
	}
	return names
}

func concat(f *finder, args []result) result {
	texts, size := make([][]byte, len(args)), 0
	for i, arg := range args {
		if !arg.is(String) {
			return result{}
		}
		texts[i] = Text(arg.nodes[0])
		size += len(texts[i])
	}
	if len(args) == 0 || !f.fits(size) {
		return result{}
	}
	return single(AppendString(nil, slices.Concat(texts...)))
}

// appendValues lists the elements of an array, or the nodes of any other result, and then the further arguments.
func appendValues(f *finder, args []result) result {
	if len(args) < 2 {
		return result{}
	}
	nodes := args[0].nodes
	if args[0].is(Array) {
		nodes = f.elements(nodes[0])
	}
	f.Work += workOfNode * len(nodes)
	f.Hold(sliceSize * len(nodes))
	nodes = slices.Clip(nodes) // they may be a literal's
	for _, arg := range args[1:] {
		if arg.list || len(arg.nodes) > 1 {
			arg = f.array(arg.nodes)
		}
		if len(arg.nodes) == 0 {
			return result{}
		}
		nodes = append(nodes, arg.nodes[0])
	}
	return result{nodes: nodes, list: true}
}

// anchored is a regular expression that, if whole is set, matches only a whole string.
func anchored(text []byte, whole bool) []byte {
	if !whole {
		return text
	}
	return slices.Concat([]byte(`\A(?:`), text, []byte(`)\z`))
}

// matching makes match and search. compiled is the pattern where it is a literal.
func matching(whole bool, compiled *pattern) function {
	return func(f *finder, args []result) result {
		if len(args) != 2 || !args[0].is(String) || !args[1].is(String) {
			return result{}
		}
		pattern := compiled
		if text := Text(args[1].nodes[0]); len(text) > mostPattern {
			return truth(false)
		} else if pattern == nil {
			pattern = f.pattern(anchored(text, whole))
		}
		return truth(f.matches(pattern, Text(args[0].nodes[0])))
	}
}

func absolute(_ *finder, args []result) result {
	if len(args) != 1 || !args[0].isNumber() {
		return result{}
	}
	switch node := args[0].nodes[0]; {
	case KindOf(node) == Number:
		return finite(math.Abs(Float(node)))
	case Float(node) >= 0:
		return args[0]
	case Int(node) == math.MinInt64:
		return result{}
	default:
		return integer(-Int(node))
	}
}

// rounding makes ceiling and floor, which return a number of the kind that they get.
func rounding(round func(float64) float64) function {
	return func(_ *finder, args []result) result {
		switch {
		case len(args) != 1 || !args[0].isNumber():
			return result{}
		case args[0].is(Number):
			return finite(round(Float(args[0].nodes[0])))
		}
		return args[0]
	}
}

func fixedElement(i int64) function {
	index := integer(i)
	return func(f *finder, args []result) result { return element(f, append(args, index)) }
}

// element is the element of an array at an index, which counts from the end if it is negative.
func element(f *finder, args []result) result {
	if len(args) != 2 || !args[1].isNumber() {
		return result{}
	}
	i, found := wholePart(args[1].nodes[0]), result{}
	if i < 0 && args[0].is(Array) {
		i += Len(args[0].nodes[0])
	} else if i < 0 {
		i += len(args[0].nodes)
	}
	f.eachElement(args[0], func(node []byte) bool {
		if i == 0 {
			found = single(node)
		}
		i--
		return i >= 0
	})
	if len(found.nodes) > 0 && f.tree.flat == nil {
		f.Hold(min(len(found.nodes[0]), Size(found.nodes[0])))
	}
	return found
}

// aggregate makes a function of an array that has at least one number, and nothing else.
func aggregate(of func([]float64) float64) function {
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
		return finite(of(numbers))
	}
}

func sum(numbers []float64) (total float64) {
	for _, x := range numbers {
		total += x
	}
	return total
}

func mean(numbers []float64) float64 { return sum(numbers) / float64(len(numbers)) }

// deviation is the standard deviation of a population.
func deviation(numbers []float64) float64 {
	middle, squares := mean(numbers), 0.0
	for _, x := range numbers {
		squares += float64((x - middle) * (x - middle))
	}
	return math.Sqrt(squares / float64(len(numbers)))
}
