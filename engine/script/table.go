package script

import (
	"math"
	"math/bits"
)

// table is a Lua table. Keys 1 to len(array) are in the array part, and all others in the hash part, nodes. The sizes
// of both parts and the position of each node match Lua 5.1, because scripts can observe them: pairs and next traverse
// the array and then the nodes, and the length of a table with holes depends on the size of its array.
//
// A key's hash determines its main position. A colliding key is stored in a free node, found by scanning down from the
// end, and is chained to the node in its main position.
type table struct {
	array    []Value
	nodes    []node // the length is zero or a power of two
	meta     *table
	free     int // all free nodes are below this index
	cursor   int // hint: the node that next returned last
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

	maxArrayBits = 26 // the array part and the hash part each have at most 2^26 slots
)

// shortChain is the number of chained nodes that a lookup traverses per step; fewer are free. Crafted keys can put all
// nodes of a table into one chain.
const shortChain = 8

// spendChain spends the steps for traversing the given number of nodes in a collision chain.
func (s *State) spendChain(nodes int) {
	if nodes >= shortChain {
		s.spendSteps(nodes / shortChain)
	}
}

// spendRange spends the steps for accessing the integer keys of t between from and to. Keys in the hash part cost more.
func (s *State) spendRange(t *table, from, to int) {
	if to > from {
		s.spendSteps((to-from)/16 + max(to-max(from, len(t.array)), 0)/4)
		s.spendExtra((to - from) / movedPerExtra)
	}
}

// findString returns a pointer to the value of a string key, or nil. The key's hash must be cached.
func (t *table) findString(s *State, key Value) *Value {
	if len(t.nodes) == 0 {
		return nil
	}
	i, passed := int(key.n>>hashShift)&(len(t.nodes)-1), 0
	for {
		n := &t.nodes[i]
		if n.key.n == key.n && !n.key.isNumber() {
			if key.len() > bytesPerStep {
				s.spendSteps(key.len() / bytesPerStep)
			}
			if n.key.p == key.p || n.key.str() == key.str() {
				s.spendChain(passed)
				return &n.val
			}
		}
		if n.next == 0 {
			s.spendChain(passed)
			return nil
		}
		i = int(n.next) - 1
		passed++
	}
}

// findConstant is the fast path for looking up a short constant string. It returns a pointer to the value only if the
// value is not nil and the stored key shares the constant's bytes. It is small enough to be inlined into execute. It
// finds only keys for which findString would spend no step.
func (t *table) findConstant(key *Value) *Value {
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

// field returns the value of a string key, whose hash must be cached.
func (t *table) field(s *State, key Value) Value {
	if p := t.findString(s, key); p != nil {
		return *p
	}
	return Value{}
}

// at returns the value of the integer key i.
func (t *table) at(s *State, i int) Value {
	if uint(i-1) < uint(len(t.array)) {
		return t.array[i-1]
	}
	if p := t.findInNodes(s, integer(i)); p != nil {
		return *p
	}
	return Value{}
}

// find returns a pointer to the key's value, or nil if the key has no slot. The value itself may be nil.
func (t *table) find(s *State, key Value) *Value {
	switch key.kind() {
	case kindString:
		return t.findString(s, s.hashed(key))
	case kindNumber:
		if i := arrayIndex(key); uint(i-1) < uint(len(t.array)) {
			return &t.array[i-1]
		}
	case kindNil:
		return nil
	}
	return t.findInNodes(s, key)
}

// findInNodes is like find for a non-string key, but searches only the hash part.
func (t *table) findInNodes(s *State, key Value) *Value {
	if len(t.nodes) == 0 {
		return nil
	}
	passed := 0
	for i := t.mainPosition(key) + 1; i != 0; i = int(t.nodes[i-1].next) {
		if n := &t.nodes[i-1]; equal(n.key, key) {
			s.spendChain(passed)
			return &n.val
		}
		passed++
	}
	s.spendChain(passed)
	return nil
}

// get returns t[key] without metamethods.
func (t *table) get(s *State, key Value) Value {
	if p := t.find(s, key); p != nil {
		return *p
	}
	return Value{}
}

// arrayIndex returns key as an integer, or 0 if it cannot be an index of an array part.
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

// mainPosition returns the index of the node that key hashes to. A string's hash must be cached.
func (t *table) mainPosition(key Value) int {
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

// setAt stores v under the integer key i.
func (t *table) setAt(s *State, i int, v Value) {
	if uint(i-1) < uint(len(t.array)) {
		t.array[i-1] = v
		return
	}
	t.set(s, integer(i), v)
}

// add inserts a key for which find has returned nil. As in Lua, the key takes a slot even if v is nil.
func (t *table) add(s *State, key, v Value) {
	if key.isString() {
		key = s.hashed(key)
	}
	if len(t.nodes) == 0 {
		t.rehash(s, key)
		t.set(s, key, v)
		return
	}
	at := t.mainPosition(key)
	if !t.nodes[at].val.isNil() {
		free := t.freeNode()
		if free < 0 {
			t.rehash(s, key)
			t.set(s, key, v)
			return
		}
		taken := &t.nodes[at]
		if other := t.mainPosition(taken.key); other != at {
			// The colliding node is not in its own main position, so it moves to the free node.
			passed := 0
			for ; int(t.nodes[other].next)-1 != at; passed++ {
				other = int(t.nodes[other].next) - 1
			}
			s.spendChain(passed)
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

// freeNode returns the index of the next node that has never held a key, or -1.
func (t *table) freeNode() int {
	for t.free > 0 {
		t.free--
		if t.nodes[t.free].key.isNil() {
			return t.free
		}
	}
	return -1
}

// keyHistogram counts integer keys by magnitude: bucket i has the keys in (2^(i-1), 2^i].
type keyHistogram [maxArrayBits + 1]int

// count adds key to the histogram and returns 1 if it could be an array index. Otherwise it returns 0.
func (c *keyHistogram) count(key Value) int {
	i := arrayIndex(key)
	if i == 0 {
		return 0
	}
	c[bits.Len(uint(i-1))]++
	return 1
}

// arraySize returns the largest power of two for which an array part would be more than half full, and the number of
// keys in that array. integers is the histogram's total.
func (c *keyHistogram) arraySize(integers int) (size, within int) {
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

// rehash resizes both parts to fit the keys that have values, plus newKey.
func (t *table) rehash(s *State, newKey Value) {
	var c keyHistogram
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
	integers += c.count(newKey)
	size, within := c.arraySize(integers)
	s.spendSteps(len(t.array)/8 + len(t.nodes)/4)
	t.resize(s, size, total-within)
}

// resize sets the size of the array part, sizes the hash part to the smallest power of two that holds the given number
// of keys, and reinserts the entries.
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

// next returns the entry after key, or the first entry if key is nil. k is nil at the end of the table. ok is false if
// key is not in the table.
func (t *table) next(s *State, key Value) (k, v Value, ok bool) {
	i := 0
	if !key.isNil() {
		if i = arrayIndex(key); i == 0 || i > len(t.array) {
			s.spendExtra(extraIndex)
			if i = t.nodeIndex(s, key); i < 0 {
				return Value{}, Value{}, false
			}
			i += len(t.array) + 1
		}
	}
	from := i
	for ; i < len(t.array); i++ {
		if !t.array[i].isNil() {
			s.spendSkip(i - from)
			return integer(i + 1), t.array[i], true
		}
	}
	for i -= len(t.array); i < len(t.nodes); i++ {
		if n := &t.nodes[i]; !n.val.isNil() {
			t.cursor = i
			s.spendSkip(i + len(t.array) - from)
			return n.key, n.val, true
		}
	}
	s.spendSkip(i + len(t.array) - from)
	return Value{}, Value{}, true
}

// nodeIndex returns the index of the key's node, or -1.
func (t *table) nodeIndex(s *State, key Value) int {
	if len(t.nodes) == 0 {
		return -1
	}
	s.spendRead(key, bytesPerStep)
	if last := t.nodes[t.cursor].key; last == key || equal(last, key) {
		return t.cursor
	}
	key = s.hashed(key)
	passed := 0
	for i := t.mainPosition(key) + 1; i != 0; i = int(t.nodes[i-1].next) {
		if equal(t.nodes[i-1].key, key) {
			s.spendChain(passed)
			return i - 1
		}
		passed++
	}
	s.spendChain(passed)
	return -1
}

// length returns a border: an index n such that t[n+1] is nil, and t[n] is not unless n is 0. If there are several, it
// returns the one that Lua's search finds.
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
		s.spendSteps(bits.Len(uint(high-low)) / 8) // each probe below is a hash lookup
	}
	s.spendSteps(1)
	s.spendExtra(1)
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

// firstBorder returns the lowest border by linear search. It is the fallback for tables that are crafted to overflow
// the search in length.
func (t *table) firstBorder(s *State) int {
	i := 1
	for ; !t.at(s, i).isNil(); i++ {
		if i%8 == 0 {
			s.spendSteps(1)
		}
	}
	return i - 1
}
