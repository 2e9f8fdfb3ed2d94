package script

import (
	"math"
	"math/bits"
)

// table is a Lua table: keys 1 to len(array) are in the array, all others in the nodes. The sizes of both parts and the
// place of each node are those of Lua 5.1, because scripts see them: pairs and next go through the array and then
// through the nodes, and the length of a table with holes depends on where its array ends.
//
// A node's main position follows from its key's hash. Nodes whose main position is taken are chained to the one that has
// it, and live in a free place, searched from the end of the nodes downward.
type table struct {
	array    []Value
	nodes    []node // none, or a power of two
	meta     *table
	free     int // free places are below this one
	cursor   int // the node that next came to last: a hint
	readonly bool
	mark     uint16 // see memory.epoch
	id       uint32
}

type node struct {
	key, val Value
	next     int32 // the index of the next node of the chain plus one, or 0
}

const (
	valueSize = 16
	nodeSize  = 40
	tableSize = 96

	maxArrayBits = 26 // an array part has at most 2^26 places, and so have the nodes
)

// shortChain is how many nodes a lookup passes for nothing. Keys can be chosen so that a chain holds all nodes of a table.
const shortChain = 8

// passed takes the steps for the nodes of a chain, or those for reading long strings again.
func (s *State) passed(nodes int) {
	if nodes >= shortChain {
		s.work(nodes / shortChain)
	}
}

// visited takes the steps for going from one index of a table to another. A place among the nodes takes longer.
func (s *State) visited(t *table, from, to int) {
	if to > from {
		s.work((to-from)/16 + max(to-max(from, len(t.array)), 0)/4)
		s.extra((to - from) / movedPerExtra)
	}
}

// str is the place of the value of a string key whose hash is known, or nil.
func (t *table) str(s *State, key Value) *Value {
	if len(t.nodes) == 0 {
		return nil
	}
	i, passed := int(key.n>>hashShift)&(len(t.nodes)-1), 0
	for {
		n := &t.nodes[i]
		if n.key.n == key.n && !n.key.isNumber() {
			if key.len() > bytesPerStep {
				s.work(key.len() / bytesPerStep)
			}
			if n.key.p == key.p || n.key.str() == key.str() {
				s.passed(passed)
				return &n.val
			}
		}
		if n.next == 0 {
			s.passed(passed)
			return nil
		}
		i = int(n.next) - 1
		passed++
	}
}

// quick is the place of a value that is not nil under a short constant that the table knows by the same bytes. It is small enough to
// be part of execute. For keys that it finds, str needs no step.
func (t *table) quick(key *Value) *Value {
	for i, passed := int(key.n>>hashShift), 0; len(t.nodes) > 0 && passed < shortChain; passed++ {
		n := &t.nodes[i&(len(t.nodes)-1)]
		if n.key == *key && !n.val.isNil() {
			return &n.val
		}
		if i = int(n.next) - 1; i < 0 {
			break
		}
	}
	return nil
}

// field is the value of a string key whose hash is known.
func (t *table) field(s *State, key Value) Value {
	if p := t.str(s, key); p != nil {
		return *p
	}
	return Value{}
}

// at is the value of an integer key.
func (t *table) at(s *State, i int) Value {
	if uint(i-1) < uint(len(t.array)) {
		return t.array[i-1]
	}
	if p := t.scan(s, integer(i)); p != nil {
		return *p
	}
	return Value{}
}

// find is the place of the key's value, or nil when the key has none.
func (t *table) find(s *State, key Value) *Value {
	switch key.kind() {
	case kindString:
		return t.str(s, s.hashed(key))
	case kindNumber:
		if i := arrayIndex(key); uint(i-1) < uint(len(t.array)) {
			return &t.array[i-1]
		}
	case kindNil:
		return nil
	}
	return t.scan(s, key)
}

// scan looks for a key that is no string among the nodes.
func (t *table) scan(s *State, key Value) *Value {
	if len(t.nodes) == 0 {
		return nil
	}
	passed := 0
	for i := t.main(key) + 1; i != 0; i = int(t.nodes[i-1].next) {
		if n := &t.nodes[i-1]; equal(n.key, key) {
			s.passed(passed)
			return &n.val
		}
		passed++
	}
	s.passed(passed)
	return nil
}

func (t *table) get(s *State, key Value) Value {
	if p := t.find(s, key); p != nil {
		return *p
	}
	return Value{}
}

// arrayIndex is the integer that the key is, or 0 when it can be in no array.
func arrayIndex(key Value) int {
	if !key.isNumber() {
		return 0
	}
	f := key.float()
	if f >= 1 && f <= 1<<maxArrayBits {
		if i := int(f); float64(i) == f {
			return i
		}
	}
	return 0
}

// main is the index of the key's main position. A string's hash is known.
func (t *table) main(key Value) int {
	mask := len(t.nodes) - 1
	switch key.kind() {
	case kindString:
		return int(key.n>>hashShift) & mask
	case kindNumber:
		if key.float() == 0 {
			return 0
		}
		return int((uint32(key.n) + uint32(key.n>>32)) % uint32(mask|1))
	case kindTrue:
		return 1 & mask
	case kindTable:
		return int(key.table().id % uint32(mask|1))
	case kindFunction:
		return int(key.function().id % uint32(mask|1))
	case kindThread:
		return int(key.thread().id % uint32(mask|1))
	}
	return 0
}

// set stores a value under a key that is neither nil nor NaN.
func (t *table) set(s *State, key, v Value) {
	key = s.hashed(key)
	if p := t.find(s, key); p != nil {
		*p = v
		return
	}
	t.add(s, key, v)
}

func (t *table) setAt(s *State, i int, v Value) {
	if uint(i-1) < uint(len(t.array)) {
		t.array[i-1] = v
		return
	}
	t.set(s, integer(i), v)
}

// add stores a value under a key that find does not know. Lua takes a place for it even when the value is nil.
func (t *table) add(s *State, key, v Value) {
	if key.isString() {
		key = s.hashed(key)
	}
	if len(t.nodes) == 0 {
		t.grow(s, key)
		t.set(s, key, v)
		return
	}
	at := t.main(key)
	if !t.nodes[at].val.isNil() {
		free := t.freePlace()
		if free < 0 {
			t.grow(s, key)
			t.set(s, key, v)
			return
		}
		taken := &t.nodes[at]
		if other := t.main(taken.key); other != at {
			// The node that is in the way is not in its own main position: it moves to the free place.
			passed := 0
			for ; int(t.nodes[other].next)-1 != at; passed++ {
				other = int(t.nodes[other].next) - 1
			}
			s.passed(passed)
			t.nodes[other].next = int32(free) + 1
			t.nodes[free] = *taken
			taken.next = 0
		} else {
			t.nodes[free].next = taken.next
			taken.next = int32(free) + 1
			at = free
		}
	}
	t.nodes[at].key, t.nodes[at].val = key, v
}

// freePlace is the next node that has never had a key, or -1.
func (t *table) freePlace() int {
	for t.free > 0 {
		t.free--
		if t.nodes[t.free].key.isNil() {
			return t.free
		}
	}
	return -1
}

// census counts integer keys by their size: the i-th count is of those above 2^(i-1) and up to 2^i.
type census [maxArrayBits + 1]int

func (c *census) count(key Value) int {
	i := arrayIndex(key)
	if i == 0 {
		return 0
	}
	c[bits.Len(uint(i-1))]++
	return 1
}

// arraySize is the largest power of two of which more than half would be in use, and how many keys it takes in.
func (c *census) arraySize(integers int) (size, within int) {
	below := 0
	for i, power := 0, 1; power/2 < integers && i < len(c); i, power = i+1, power*2 {
		below += c[i]
		if c[i] > 0 && below > power/2 {
			size, within = power, below
		}
		if below == integers {
			break
		}
	}
	return size, within
}

// grow makes room for one more key: both parts get the sizes that fit what is in use now.
func (t *table) grow(s *State, extra Value) {
	var c census
	integers, total := 0, 1
	low := 0
	for i := range c {
		high := min(1<<i, len(t.array))
		for ; low < high; low++ {
			if !t.array[low].isNil() {
				c[i]++
				integers++
			}
		}
	}
	total += integers
	for i := range t.nodes {
		if !t.nodes[i].val.isNil() {
			integers += c.count(t.nodes[i].key)
			total++
		}
	}
	integers += c.count(extra)
	size, within := c.arraySize(integers)
	s.work(len(t.array)/8 + len(t.nodes)/4)
	t.resize(s, size, total-within)
}

// resize gives the table an array of the given size and as many nodes as the power of two that holds so many keys.
func (t *table) resize(s *State, array, keys int) {
	nodes := 0
	if keys > 0 {
		nodes = 1 << bits.Len(uint(keys-1))
	}
	if nodes > 1<<maxArrayBits {
		s.throw("table overflow")
	}
	old, tail := t.nodes, t.array[min(array, len(t.array)):]
	switch {
	case array > cap(t.array):
		s.charge(array * valueSize)
		var bigger []Value
		if array <= shortArray {
			bigger = s.values.take(array, valueBlock)
		} else {
			bigger = make([]Value, array)
		}
		copy(bigger, t.array)
		t.array = bigger
	case array > len(t.array):
		from := len(t.array)
		t.array = t.array[:array]
		clear(t.array[from:])
	default:
		t.array = t.array[:array:array]
	}
	s.charge(nodes * nodeSize)
	t.nodes, t.free, t.cursor = nil, nodes, 0
	switch {
	case nodes > fewNodes:
		t.nodes = make([]node, nodes)
	case nodes > 0:
		t.nodes = s.nodes.take(nodes, nodeBlock)
	}
	for i, v := range tail {
		if !v.isNil() {
			t.set(s, integer(array+i+1), v)
		}
	}
	for i := len(old) - 1; i >= 0; i-- {
		if !old[i].val.isNil() {
			t.set(s, old[i].key, old[i].val)
		}
	}
}

// resizeArray grows the array and leaves the number of nodes as it is.
func (t *table) resizeArray(s *State, array int) { t.resize(s, array, len(t.nodes)) }

// next returns the first pair after the key, or the very first for nil. A nil key says that there is none. It is not ok
// when the table does not know the key.
func (t *table) next(s *State, key Value) (k, v Value, ok bool) {
	i := 0
	if !key.isNil() {
		if i = arrayIndex(key); i == 0 || i > len(t.array) {
			s.extra(extraIndex)
			if i = t.place(s, key); i < 0 {
				return Value{}, Value{}, false
			}
			i += len(t.array) + 1
		}
	}
	from := i
	for ; i < len(t.array); i++ {
		if !t.array[i].isNil() {
			s.skipped(i - from)
			return integer(i + 1), t.array[i], true
		}
	}
	for i -= len(t.array); i < len(t.nodes); i++ {
		if n := &t.nodes[i]; !n.val.isNil() {
			t.cursor = i
			s.skipped(i + len(t.array) - from)
			return n.key, n.val, true
		}
	}
	s.skipped(i + len(t.array) - from)
	return Value{}, Value{}, true
}

// place is the index of the key's node, or -1.
func (t *table) place(s *State, key Value) int {
	if len(t.nodes) == 0 {
		return -1
	}
	s.read(key, bytesPerStep)
	if last := t.nodes[t.cursor].key; last == key || equal(last, key) {
		return t.cursor
	}
	key = s.hashed(key)
	passed := 0
	for i := t.main(key) + 1; i != 0; i = int(t.nodes[i-1].next) {
		if equal(t.nodes[i-1].key, key) {
			s.passed(passed)
			return i - 1
		}
		passed++
	}
	s.passed(passed)
	return -1
}

// length is a border: a key with a value whose successor has none. Of several, it is the one that Lua's search finds.
func (t *table) length(s *State) int {
	high := len(t.array)
	low := 0
	if high == 0 || !t.array[high-1].isNil() {
		if len(t.nodes) == 0 {
			return high
		}
		low = high
		high++
		for !t.at(s, high).isNil() {
			low = high
			if high *= 2; high > math.MaxInt32 {
				return t.firstBorder(s)
			}
		}
		s.work(bits.Len(uint(high-low)) / 8) // each of them a lookup among the nodes
	}
	s.work(1)
	s.extra(1)
	for high-low > 1 {
		middle := int(uint(low+high) / 2)
		if middle <= len(t.array) && t.array[middle-1].isNil() || middle > len(t.array) && t.at(s, middle).isNil() {
			high = middle
		} else {
			low = middle
		}
	}
	return low
}

// firstBorder is for tables made to mislead the search above.
func (t *table) firstBorder(s *State) int {
	i := 1
	for ; !t.at(s, i).isNil(); i++ {
		if i%8 == 0 {
			s.work(1)
		}
	}
	return i - 1
}
