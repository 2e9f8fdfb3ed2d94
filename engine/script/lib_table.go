package script

import "strconv"

var tableLibrary = library{
	{"concat", building(tableConcat)}, {"foreach", tableForeach}, {"foreachi", tableForeachi}, {"getn", tableGetn},
	{"maxn", tableMaxn}, {"insert", tableInsert}, {"remove", tableRemove}, {"setn", tableSetn}, {"sort", tableSort},
}

func tableConcat(c call) int {
	separator := c.stringOr(1, "").str()
	t := c.tableArg(0)
	from, to := c.intOr(2, 1), 0
	if c.arg(3).isNil() {
		to = t.length(c.state)
	} else {
		to = c.intArg(3)
	}
	b := c.state.buffer[:0]
	for i := from; i <= to; i++ {
		v := t.at(c.state, i)
		size := len(b)
		c.state.spendExtra(1)
		switch {
		case v.isNumber():
			c.state.spendNumberFormat(v.float())
			b = appendNumber(b, v.float())
		case v.isString():
			b = append(b, v.str()...)
		default:
			c.fail("invalid value (" + v.typeName() + ") at index " + strconv.Itoa(i) + " in table for 'concat'")
		}
		if i < to {
			b = append(b, separator...)
		}
		c.chargeString(len(b) - size + 1)
		if i%8 == 0 {
			c.state.spendSteps(1)
			c.state.spendRange(t, i-8, i)
		}
	}
	return c.returnBuffer(b)
}

// visitPair calls the function in the second argument with k and v, and returns its first result or nil.
func (c call) visitPair(k, v Value) Value {
	at := c.base + c.n
	c.stack[at], c.stack[at+1], c.stack[at+2] = c.arg(1), k, v
	c.top = at + 3
	if c.callBack(at, 2) > 0 {
		return c.stack[at]
	}
	return Value{}
}

func tableForeach(c call) int {
	t := c.tableArg(0)
	c.functionArg(1)
	k, v, ok := t.next(c.state, Value{})
	for ; !k.isNil(); k, v, ok = t.next(c.state, k) {
		if found := c.visitPair(k, v); !found.isNil() {
			return c.returnOne(found)
		}
	}
	if !ok {
		c.throw("invalid key to 'next'")
	}
	return 0
}

func tableForeachi(c call) int {
	t := c.tableArg(0)
	n := t.length(c.state)
	c.functionArg(1)
	for i := 1; i <= n; i++ {
		if found := c.visitPair(integer(i), t.at(c.state, i)); !found.isNil() {
			return c.returnOne(found)
		}
	}
	return 0
}

func tableGetn(c call) int { return c.returnOne(integer(c.tableArg(0).length(c.state))) }

func tableSetn(c call) int {
	c.tableArg(0)
	c.fail("'setn' is obsolete")
	return 0
}

func tableMaxn(c call) int {
	t := c.tableArg(0)
	c.state.spendSteps((len(t.array) + len(t.nodes)) / 16)
	c.state.spendExtra((len(t.array) + len(t.nodes)) / movedPerExtra)
	largest := 0.0
	for i, v := range t.array {
		if !v.isNil() {
			largest = float64(i + 1)
		}
	}
	for i := range t.nodes {
		if n := &t.nodes[i]; !n.val.isNil() && n.key.isNumber() && n.key.float() > largest {
			largest = n.key.float()
		}
	}
	return c.returnOne(number(largest))
}

func tableInsert(c call) int {
	t := c.tableArg(0)
	end := t.length(c.state) + 1
	at := end
	switch c.n {
	case 2:
	case 3:
		at = c.intArg(1)
		end = max(end, at)
		c.state.spendRange(t, at, end)
		for i := end; i > at; i-- {
			c.checkWritable(t).setAt(c.state, i, t.at(c.state, i-1))
		}
	default:
		c.fail("wrong number of arguments to 'insert'")
	}
	c.checkWritable(t).setAt(c.state, at, c.arg(c.n-1))
	return 0
}

func tableRemove(c call) int {
	t := c.tableArg(0)
	end := t.length(c.state)
	at := c.intOr(1, end)
	if at < 1 || at > end {
		return 0
	}
	c.checkWritable(t)
	c.state.spendRange(t, at, end)
	v := t.at(c.state, at)
	for ; at < end; at++ {
		t.setAt(c.state, at, t.at(c.state, at+1))
	}
	t.setAt(c.state, end, Value{})
	return c.returnOne(v)
}

// sorter implements Lua's quicksort exactly, because scripts can observe which pairs it compares and the order of equal
// elements.
type sorter struct {
	c    call
	t    *table
	less Value // nil means the < operator
}

func tableSort(c call) int {
	s := sorter{c, c.tableArg(0), c.arg(1)}
	n := s.t.length(c.state)
	if !s.less.isNil() {
		c.functionArg(1)
	}
	c.frames = append(c.frames, frame{}) // errors in comparisons have no source position
	s.sort(1, n)
	c.frames = c.frames[:len(c.frames)-1]
	return 0
}

// before reports whether a sorts before b.
func (s *sorter) before(a, b Value) bool {
	c := s.c
	c.top = c.base + c.n + 1
	if s.less.isNil() {
		c.state.spendSteps(1)
		c.state.spendExtra(1)
		return c.thread.less(a, b)
	}
	c.state.spendExtra(extraEvent)
	at := c.top
	c.stack[at], c.stack[at+1], c.stack[at+2] = s.less, a, b
	c.top = at + 3
	return c.call(at, 2) > 0 && !c.stack[at].falsy()
}

func (s *sorter) put(i int, v Value) { s.c.checkWritable(s.t).setAt(s.c.state, i, v) }

// order swaps the elements at low and high if they are out of order, and reports whether it did.
func (s *sorter) order(low, high int) bool {
	a, b := s.t.at(s.c.state, low), s.t.at(s.c.state, high)
	if !s.before(b, a) {
		return false
	}
	s.put(low, b)
	s.put(high, a)
	return true
}

// sort sorts the elements from low through high.
func (s *sorter) sort(low, high int) {
	for low < high {
		s.order(low, high)
		if high-low == 1 {
			return
		}
		middle := (low + high) / 2
		if !s.order(low, middle) {
			s.order(middle, high)
		}
		if high-low == 2 {
			return
		}
		pivot := s.t.at(s.c.state, middle)
		s.put(middle, s.t.at(s.c.state, high-1))
		s.put(high-1, pivot)
		i := s.partition(low, high, pivot)
		// Recursing only into the smaller part keeps the recursion shallow.
		if i-low < high-i {
			s.sort(low, i-1)
			low = i + 1
		} else {
			s.sort(i+1, high)
			high = i - 1
		}
	}
}

// partition moves the elements that are less than the pivot before it, and returns the pivot's new index. The pivot
// starts at high-1.
func (s *sorter) partition(low, high int, pivot Value) int {
	i, j := low, high-1
	for {
		var a, b Value
		for i++; ; i++ {
			if a = s.t.at(s.c.state, i); !s.before(a, pivot) {
				break
			}
			if i > high {
				s.failInvalidOrder()
			}
		}
		for j--; ; j-- {
			if b = s.t.at(s.c.state, j); !s.before(pivot, b) {
				break
			}
			if j < low {
				s.failInvalidOrder()
			}
		}
		if j < i {
			break
		}
		s.put(i, b)
		s.put(j, a)
	}
	a := s.t.at(s.c.state, i)
	s.put(i, s.t.at(s.c.state, high-1))
	s.put(high-1, a)
	return i
}

// failInvalidOrder raises the error for an inconsistent comparison function.
func (s *sorter) failInvalidOrder() {
	c := s.c
	c.frames = c.frames[:len(c.frames)-1]
	c.fail("invalid order function for sorting")
}
