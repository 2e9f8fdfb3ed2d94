package script

import (
	"runtime"
	"unsafe"
)

// With Limits.Reclaims, Budget.Bytes limits the memory that a script holds, not the sum of its allocations. Go's collector frees the
// garbage, but its figures differ between replicas. So whenever a script has allocated its remaining bytes, a census adds up the
// objects that it can still reach, at the sizes that were charged for them. The result depends on the run alone:
//
//   - The stack is cleared when the run begins, so values of earlier scripts are not counted.
//   - Substrings are copies, and pools serve only the first poolBytes. So a small object does not keep a large dead one in memory.
//   - Library functions that build a result in Go variables are wrapped by building, which counts all their allocations as held.

// poolBytes is how much a script allocates before it stops using the pools.
const poolBytes = 64 << 10

// maxCountedTwice is the length up to which a string is counted once per reference. Longer strings are counted once per address.
// Short ones may share an address or not, depending on the version of Go.
const maxCountedTwice = 256

// minCollectedBytes is the memory that a script must hold before it runs the garbage collector, which all writes of its shard wait
// for. Below that, the growth of the heap between Go's own collections is small.
const minCollectedBytes = 8 << 20

// stepsPerObject is the cost of allocating and collecting a table, function or coroutine outside the pools.
const stepsPerObject = 24

// memory is the state of a run with Limits.Reclaims.
type memory struct {
	reclaims    bool
	leftPools   bool
	epoch       uint16 // marks the objects that the current census has counted
	lastSerial  uint32 // State.serial at the last census
	collectedAt int    // allocated() when the script last ran the garbage collector; 0: it has not
	retained    int    // bytes that are held until the script ends
	suspended   int    // bytes held by library functions that wait for a callback
	buildStart  int    // allocated() when the running library function began to build its result; notBuilding otherwise
}

const notBuilding = -1

func (s *State) beginMemory(limits Limits) {
	s.memory = memory{reclaims: limits.Reclaims, buildStart: notBuilding, lastSerial: firstSerial}
	s.bytes = limits.Budget.Bytes
	if limits.Reclaims {
		s.bytes = min(s.bytes, poolBytes)
		clear(s.main.stack)
	}
	s.granted = s.bytes
}

// overdrawn handles an allocation of n bytes that has made s.bytes negative.
func (s *State) overdrawn(n int) {
	m, limit := &s.memory, s.budget.Bytes
	switch {
	case !m.reclaims:
		s.halt(&BudgetError{"bytes"})
		return
	case s.deferredErr != nil:
		return
	case !m.leftPools:
		m.leftPools = true
		s.stringBytes.bypass()
		s.values.bypass()
		s.nodes.bypass()
		s.tables.bypass()
		if s.grant(limit - s.granted); s.bytes >= 0 {
			return
		}
	}
	if m.buildStart != notBuilding {
		n = s.allocated() - m.buildStart
	}
	held := n + m.retained + m.suspended + s.census()
	if held > max(limit/4, minCollectedBytes) && s.allocated()-m.collectedAt > limit/2 {
		// Go would let the heap grow to a multiple of the memory that the script holds. Collecting changes no result.
		m.collectedAt = s.allocated()
		runtime.GC()
	}
	if held > limit {
		s.halt(&BudgetError{"memory"})
		return
	}
	s.grant(max(limit-held, limit/8) - s.bytes) // the minimum keeps censuses rare close to the limit
}

func (s *State) grant(n int) {
	s.granted += n
	s.bytes += n
}

// Retain charges n bytes that the host keeps until the script ends.
func (s *State) Retain(n int) {
	s.charge(n)
	s.memory.retained += n
}

// building wraps a library function whose partial result a census cannot reach.
func building(f native) native {
	return func(c call) int {
		m := &c.state.memory
		if !m.reclaims || m.buildStart != notBuilding {
			return f(c)
		}
		m.buildStart = c.state.allocated()
		suspended := m.suspended
		defer func() { m.buildStart, m.suspended = notBuilding, suspended }()
		return f(c)
	}
}

// callBackBuilding is callBack for a function that building wraps. The garbage of the callback does not count as held.
func (t *thread) callBackBuilding(at, n int) int {
	m := &t.state.memory
	if m.buildStart == notBuilding {
		return t.callBack(at, n)
	}
	built := t.state.allocated() - m.buildStart
	m.suspended, m.buildStart = m.suspended+built, notBuilding
	got := t.callBack(at, n)
	m.suspended, m.buildStart = m.suspended-built, t.state.allocated()-built
	return got
}

// substring returns a part of another string as a value.
func (s *State) substring(part string) Value {
	v := text(part)
	if !s.memory.reclaims {
		return v
	}
	s.spendSteps(len(part) / bytesPerStep)
	return s.bytesValue(v.bytes())
}

// holding records the values that a native function's Go closure refers to, so that a census finds them.
func holding(f Value, values ...Value) Value {
	for _, v := range values {
		f.function().upvalues = append(f.function().upvalues, &cell{v})
	}
	return f
}

// heapCensus is one count of the reachable objects.
type heapCensus struct {
	epoch   uint16
	bytes   int
	visits  int
	pending []Value // marked objects whose references are not yet counted
	strings map[span]struct{}
}

// span identifies the bytes of a string.
type span struct {
	start  unsafe.Pointer
	length int
}

// census returns the size of all objects that the script can reach, and takes the steps for counting them.
func (s *State) census() int {
	s.memory.epoch = max(s.memory.epoch+1, 1) // new objects have mark 0
	c := heapCensus{epoch: s.memory.epoch, strings: map[span]struct{}{}}
	for _, args := range [][]Value{s.keys.slots, s.argv.slots} {
		for _, v := range args {
			if v.isString() { // the bytes belong to the command
				c.strings[span{v.p, v.len()}] = struct{}{}
			}
		}
	}
	c.thread(s.main)
	c.values(s.result, s.reply.result, s.target.callback, tableValue(s.keys.table), tableValue(s.argv.table))
	for _, l := range s.reply.open {
		c.values(l.key)
	}
	// The first block of a pool stays in memory, and so does everything that its objects refer to.
	for i := range s.tables.first {
		c.values(tableValue(&s.tables.first[i]))
	}
	c.values(s.values.first...)
	c.nodes(s.nodes.first)
	c.drain()
	s.spendSteps(c.visits + int(s.serial-s.memory.lastSerial)*stepsPerObject)
	s.memory.lastSerial = s.serial
	return c.bytes
}

func (c *heapCensus) drain() {
	for len(c.pending) > 0 {
		v := c.pending[len(c.pending)-1]
		c.pending = c.pending[:len(c.pending)-1]
		switch v.kind() {
		case kindTable:
			t := v.table()
			c.bytes += tableSize + cap(t.array)*valueSize + len(t.nodes)*nodeSize
			c.values(t.array...)
			c.nodes(t.nodes)
			if t.meta != nil {
				c.values(tableValue(t.meta))
			}
		case kindFunction:
			f := v.function()
			c.bytes += functionSize + 8*len(f.upvalues)
			for _, captured := range f.upvalues {
				c.values(cellValue(captured))
			}
		default:
			c.thread(v.thread())
		}
	}
}

func (c *heapCensus) thread(t *thread) {
	c.bytes += threadSize + len(t.stack)*valueSize + t.maxPaidFrames*frameSize
	c.values(t.body)
	c.values(t.stack...)
	for _, f := range t.frames {
		if f.function != nil {
			c.values(functionValue(f.function))
		}
	}
}

func (c *heapCensus) nodes(nodes []node) {
	for i := range nodes {
		c.values(nodes[i].key, nodes[i].val)
	}
}

// values counts strings and cells, and queues the other objects that are not yet marked.
func (c *heapCensus) values(values ...Value) {
	c.visits += len(values)
	for _, v := range values {
		var mark *uint16
		switch v.kind() {
		case kindNil:
			if v.p != nil { // a cell
				c.bytes += cellSize
				c.values((*cell)(v.p).v)
			}
		case kindString:
			c.text(v)
		case kindTable:
			if t := v.table(); !t.readonly { // the library's tables are shared by all runs
				mark = &t.mark
			}
		case kindFunction:
			if f := v.function(); f.id > firstSerial {
				mark = &f.mark
			}
		case kindThread:
			mark = &v.thread().mark
		}
		if mark != nil && *mark != c.epoch {
			*mark = c.epoch
			c.pending = append(c.pending, v)
		}
	}
}

func (c *heapCensus) text(v Value) {
	if v.len() > maxCountedTwice {
		key := span{v.p, v.len()}
		if _, counted := c.strings[key]; counted {
			return
		}
		c.strings[key] = struct{}{}
	}
	c.bytes += v.len()
}
