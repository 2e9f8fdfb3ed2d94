package document

import (
	"bytes"
	"cmp"
	"slices"
)

// condition is what stands between ?( and ): of two others, of one, or a comparison of two expressions.
type condition struct {
	op          operator
	left, right *condition  // of and, or and not, which has only left
	a, b        *expression // of comparisons, and of exists, which has only a
}

type operator uint8

const (
	and operator = iota
	or
	not
	exists
	equal
	unequal
	less
	atMost
	more
	atLeast
	matches
	among
	notAmong
	subsetOf
	anyOf
	noneOf
	hasSize
	isEmpty
)

// operators are tried in this order, so one that begins another stands after it.
var operators = []struct {
	text string
	op   operator
}{
	{"==", equal}, {"!=", unequal}, {"<=", atMost}, {">=", atLeast}, {"=~", matches}, {"<", less}, {">", more},
	{"in", among}, {"nin", notAmong}, {"subsetof", subsetOf}, {"anyof", anyOf}, {"noneof", noneOf},
	{"sizeof", hasSize}, {"size", hasSize}, {"empty", isEmpty},
}

// condition reads one with && and ||, of which && binds more tightly; nil: it is wrong.
func (p *pathParser) condition() *condition {
	if !p.nest() {
		return nil
	}
	inside := p.inside
	p.inside = true
	defer func() {
		p.nested--
		p.inside = inside
	}()
	return p.chain("||", or, func() *condition { return p.chain("&&", and, p.term) })
}

func (p *pathParser) chain(word string, op operator, part func() *condition) *condition {
	left := part()
	for left != nil {
		if p.blanks(); !bytes.HasPrefix(p.text[p.at:], []byte(word)) {
			return left
		}
		p.at += len(word)
		right := part()
		if right == nil {
			return nil
		}
		left = &condition{op: op, left: left, right: right}
	}
	return nil
}

// nest counts one more level of recursion, which the caller takes back. It fails if there are too many.
func (p *pathParser) nest() bool {
	p.nested++
	return p.nested <= mostTests || p.fail("too many conditions within one another")
}

func (p *pathParser) term() *condition {
	if p.blanks(); p.take('!') {
		if !p.nest() {
			return nil
		}
		defer func() { p.nested-- }()
		if in := p.term(); in != nil {
			return &condition{op: not, left: in}
		}
		return nil
	}
	a := p.expression()
	if a == nil {
		return nil
	}
	p.blanks()
	for _, o := range operators {
		if bytes.HasPrefix(p.text[p.at:], []byte(o.text)) {
			p.at += len(o.text)
			return p.comparison(a, o.op)
		}
	}
	if a.test != nil {
		return a.test
	}
	return &condition{op: exists, a: a}
}

// comparison reads what follows an operator.
func (p *pathParser) comparison(a *expression, op operator) *condition {
	b := p.expression()
	if b == nil {
		return nil
	}
	if op == matches && b.isText() {
		if b.pattern = p.pattern(Text(b.literal[0])); b.pattern == nil {
			return nil
		}
		if b.pattern.re == nil {
			p.fail("a regular expression is wrong, too large, or has syntax that is not supported")
			return nil
		}
	}
	return &condition{op: op, a: a, b: b}
}

// passes is meets for the condition of a step. The operands are garbage afterwards.
func (f *finder) passes(c *condition, at int) bool {
	memory := f.memory
	passed := f.meets(c, at)
	f.memory = memory
	return passed
}

// meets says whether the value at a place of the document meets a condition. A comparison holds if it holds for any pair of the values that
// its two sides have.
func (f *finder) meets(c *condition, at int) bool {
	f.Work++
	switch c.op {
	case and:
		return f.meets(c.left, at) && f.meets(c.right, at)
	case or:
		return f.meets(c.left, at) || f.meets(c.right, at)
	case not:
		return !f.meets(c.left, at)
	}
	a := f.evaluate(c.a, at).nodes
	if c.op == exists { // a member that is false exists, but a function that returns false does not hold
		return len(a) > 0 && (c.a.call == nil || KindOf(a[0]) != False)
	}
	right := f.evaluate(c.b, at)
	b := right.nodes
	if right.list && c.op >= among && c.op <= noneOf {
		b = f.array(b).nodes
	}
	switch {
	case len(a) == 0 && c.a.call != nil, len(b) == 0 && c.b.call != nil:
		return false
	case c.op == unequal && (len(a) == 0 || len(b) == 0):
		return len(a)+len(b) > 0
	case c.op == notAmong:
		return !f.holdsForAny(among, a, b, nil)
	}
	return f.holdsForAny(c.op, a, b, c.b.pattern)
}

func (f *finder) holdsForAny(op operator, left, right [][]byte, pattern *pattern) bool {
	for _, a := range left {
		for _, b := range right {
			if f.Work++; f.Work > mostWork {
				return false
			}
			if f.holds(op, a, b, pattern) {
				return true
			}
		}
	}
	return false
}

// holds compares two nodes. pattern is b as a regular expression, if it is compiled already.
func (f *finder) holds(op operator, a, b []byte, pattern *pattern) bool {
	switch op {
	case equal, unequal:
		return f.equal(a, b) == (op == equal)
	case matches:
		if KindOf(a) != String || KindOf(b) != String {
			return false
		}
		if pattern == nil {
			pattern = f.pattern(Text(b))
		}
		return f.matches(pattern, Text(a))
	case among:
		return KindOf(b) == Array && f.contains(b, a)
	case subsetOf, anyOf, noneOf:
		if KindOf(a) != Array || KindOf(b) != Array {
			return false
		}
		found := slices.ContainsFunc(f.elements(a), func(e []byte) bool { return f.contains(b, e) != (op == subsetOf) })
		return found == (op == anyOf)
	case hasSize:
		n, ok := f.length(a)
		return ok && IsNumeric(b) && wholePart(b) == n
	case isEmpty:
		n, ok := f.length(a)
		return ok && (KindOf(b) == True && n == 0 || KindOf(b) == False && n > 0)
	}
	f.Work += min(Size(a), Size(b)) / 16
	order, ok := f.compare(a, b)
	return ok && (order < 0 && (op == less || op == atMost) || order == 0 && (op == atMost || op == atLeast) || order > 0 && (op == more || op == atLeast))
}

func (f *finder) equal(a, b []byte) bool {
	f.Work += min(Size(a), Size(b)) / 16
	if isContainer(KindOf(a)) {
		if KindOf(a) != KindOf(b) || Len(a) != Len(b) {
			return false
		}
		memory := f.memory
		a, b = f.load(a), f.load(b)
		f.memory = memory
	}
	return f.Budget.equal(a, b)
}

// contains reports whether an array has an element that equals the node.
func (f *finder) contains(array, node []byte) (found bool) {
	f.each(array, func(_, element []byte) bool {
		f.Work++
		found = f.Work <= mostWork && f.equal(element, node)
		return !found && f.Work <= mostWork
	})
	return found
}

// compare orders numbers and strings; ok is false of others.
func (b *Budget) compare(x, y []byte) (order int, ok bool) {
	switch {
	case KindOf(x) == Integer && KindOf(y) == Integer:
		return cmp.Compare(Int(x), Int(y)), true
	case IsInteger(x) && IsInteger(y) && !b.Legacy: // every Large is greater than every Integer
		return cmp.Or(cmp.Compare(KindOf(x), KindOf(y)), cmp.Compare(bitsOf(x), bitsOf(y))), true
	case IsNumeric(x) && IsNumeric(y):
		return cmp.Compare(Float(x), Float(y)), true
	case KindOf(x) == String && KindOf(y) == String:
		return bytes.Compare(Text(x), Text(y)), true
	}
	return 0, false
}

// Equal says whether two nodes are the same value: numbers by what they amount to, objects whatever the order of their members.
func Equal(a, b []byte) bool { return (&Budget{Legacy: true}).equal(a, b) }

// equal is Equal within a budget.
func (b *Budget) equal(x, y []byte) bool {
	if KindOf(x) == String && KindOf(y) == String {
		return Len(x) == Len(y) && b.Spend(Len(x)/256) && bytes.Equal(Text(x), Text(y))
	}
	if order, ok := b.compare(x, y); ok {
		return order == 0
	}
	if KindOf(x) != KindOf(y) {
		return false
	}
	if !isContainer(KindOf(x)) {
		return true
	}
	if Size(x) != Size(y) || Len(x) != Len(y) { // all kinds of numbers have the same size
		return false
	}
	same, next, compared := true, headerSize, 0
	if KindOf(x) == Array {
		children(x, 0, func(_, value int) bool {
			same = b.equal(x[value:], y[next:])
			next += Size(y[next:])
			compared++
			return same
		})
		return b.Spend(compared/4) && same
	}
	var index nameIndex // of y, once its members turn out to be in another order
	children(x, 0, func(name, value int) bool {
		text, other := word(x[name:]), next
		if index.slots == nil && bytes.Equal(text, word(y[next:])) {
			next += wordSize(y[next:])
			next += Size(y[next:])
		} else {
			if index.slots == nil {
				b.Spend(Len(y) + Size(y)/256)
				index = indexNames(y)
			}
			other = int(index.slots[index.slot(text)])
		}
		same = other != 0 && b.Spend(1+len(text)/256) && b.equal(x[value:], y[other+wordSize(y[other:]):])
		return same
	})
	return same
}
