package script

import (
	"slices"
	"unsafe"
)

// Each call of a function must find its library as the top-level code has left it, and is charged for that code. A State therefore keeps
// an image of itself from just after that code, and restores it in place of running the code again. The objects keep their addresses.
// Restoring is invisible to the script: it gives the same IDs, steps, memory and census as a run, on a replica with or without images.

const (
	maxImages = 16
	// maxImageBytes limits the allocations of a library's top-level code for which a State keeps an image.
	maxImageBytes = 256 << 10
	// missesPerImage limits the time spent on images if more libraries are in use than fit.
	missesPerImage = 32
)

// imageKey has all that the top-level code of a library depends on, unless it exhausts a budget.
type imageKey struct {
	library            *Proto
	bytes              int
	nanBits            uint64
	measured, reclaims bool
}

// libraryImage is the state after a library's top-level code.
type libraryImage struct {
	imageKey
	isUsable  bool // false if only running the code has its effects
	hasLogged bool
	callbacks map[string]Value

	steps, bytesLeft, granted int
	memory                    memory
	serial                    uint32
	entry                     function
	stack                     []Value // without the nil values at its end
	stackSize                 int
	top, maxPaidFrames        int
	stringBytes               poolImage[byte]
	values                    poolImage[Value]
	nodes                     poolImage[node]
	tables                    poolImage[table]

	// The objects that a call can change.
	savedTables []savedTable
	savedCells  []savedCell
	functions   []*function // only a census changes them
}

type savedTable struct {
	at     *table
	header table
	array  []Value
	nodes  []node
}

type savedCell struct {
	at    *cell
	value Value
}

// imageCache has the images of a State.
type imageCache struct {
	all       []*libraryImage // the oldest is first
	misses    int
	recording *libraryImage // while top-level code runs for it
	active    *libraryImage // whose objects the running script uses
}

// enterLibrary has the effect of runLibrary for a call of the function s.target.
func (t *thread) enterLibrary(library *Proto) {
	s, c := t.state, &t.state.images
	key := imageKey{library, s.budget.Bytes, s.nanBits, s.measured, s.memory.reclaims}
	for _, m := range c.all {
		if m.imageKey != key {
			continue
		}
		if m.isUsable && m.steps <= s.steps {
			m.restore(s)
		} else {
			t.runLibrary(library)
		}
		return
	}
	if len(c.all) == maxImages {
		if c.misses++; c.misses%missesPerImage != 0 {
			t.runLibrary(library)
			return
		}
		c.all = slices.Delete(c.all, 0, 1)
	}

	m := &libraryImage{imageKey: key, callbacks: map[string]Value{}}
	steps, reserve := s.steps, s.reserve
	clear(t.stack) // the values of earlier scripts
	c.recording = m
	t.runLibrary(library)
	c.recording = nil
	hasPolled, hadCensus := s.reserve != reserve, s.memory.epoch != 0
	if !hasPolled && !hadCensus && !m.hasLogged && s.allocated() <= maxImageBytes && m.saveObjects(s) {
		m.save(s, steps-s.steps)
		c.active = m
	} else {
		m = &libraryImage{imageKey: key}
	}
	c.all = append(c.all, m)
}

func (m *libraryImage) save(s *State, steps int) {
	t := s.main
	used := len(t.stack)
	for used > 0 && t.stack[used-1].isNil() {
		used--
	}
	m.isUsable, m.steps, m.bytesLeft, m.granted, m.memory, m.serial, m.entry = true, steps, s.bytes, s.granted, s.memory, s.serial, s.entry
	m.stack, m.stackSize, m.top, m.maxPaidFrames = slices.Clone(t.stack[:used]), len(t.stack), t.top, t.maxPaidFrames
	m.stringBytes, m.values, m.nodes, m.tables = s.stringBytes.image(), s.values.image(), s.nodes.image(), s.tables.image()
}

// saveObjects saves the objects that a call or a census can reach. It returns false if one has state that it cannot save.
func (m *libraryImage) saveObjects(s *State) bool {
	pending := slices.Concat(s.main.stack, s.values.first)
	addNodes := func(nodes []node) {
		for _, n := range nodes {
			pending = append(pending, n.key, n.val)
		}
	}
	addNodes(s.nodes.first)
	for i := range s.tables.first[:s.tables.used()] {
		pending = append(pending, tableValue(&s.tables.first[i]))
	}
	for _, callback := range m.callbacks {
		pending = append(pending, callback)
	}
	seen := map[unsafe.Pointer]bool{}
	for len(pending) > 0 {
		v := pending[len(pending)-1]
		pending = pending[:len(pending)-1]
		if v.p == nil || v.isNumber() || v.isString() || seen[v.p] {
			continue
		}
		seen[v.p] = true
		switch kind := v.kind(); {
		case kind == kindNil:
			c := (*cell)(v.p)
			m.savedCells, pending = append(m.savedCells, savedCell{c, c.v}), append(pending, c.v)
		case kind == kindTable && !v.table().readonly:
			t := v.table()
			m.savedTables = append(m.savedTables, savedTable{t, *t, slices.Clone(t.array[:cap(t.array)]), slices.Clone(t.nodes)})
			pending = append(pending, t.array...)
			addNodes(t.nodes)
			if t.meta != nil {
				pending = append(pending, tableValue(t.meta))
			}
		case kind == kindFunction && v.function().id > firstSerial:
			f := v.function()
			if f.native != nil { // such as the iterator of gmatch
				return false
			}
			m.functions = append(m.functions, f)
			for _, c := range f.upvalues {
				pending = append(pending, cellValue(c))
			}
		case kind == kindThread:
			return false
		}
	}
	return true
}

// restore continues a run that has just begun as if the library's top-level code had run.
func (m *libraryImage) restore(s *State) {
	t := s.main
	s.steps -= m.steps
	s.bytes, s.granted, s.memory, s.serial, s.entry = m.bytesLeft, m.granted, m.memory, m.serial, m.entry
	if len(t.stack) != m.stackSize {
		t.stack = make([]Value, m.stackSize)
	}
	copy(t.stack, m.stack)
	t.top, t.maxPaidFrames = m.top, m.maxPaidFrames
	s.stringBytes.restore(&m.stringBytes)
	s.values.restore(&m.values)
	s.nodes.restore(&m.nodes)
	s.tables.restore(&m.tables)
	s.globals, s.target.callback, s.images.active = s.functionGlobals, m.callbacks[s.target.name], m
}

// endRun undoes the changes of the finished run to its library's objects. It precedes the reset of the pools.
func (c *imageCache) endRun(hadCensus bool) {
	m := c.active
	c.active, c.recording = nil, nil
	if m == nil {
		return
	}
	for i := range m.savedTables {
		x := &m.savedTables[i]
		*x.at = x.header
		copy(x.at.array[:cap(x.at.array)], x.array)
		copy(x.at.nodes, x.nodes)
	}
	for _, x := range m.savedCells {
		if x.at.v != x.value {
			x.at.v = x.value
		}
	}
	if hadCensus {
		for _, f := range m.functions {
			f.mark = 0
		}
	}
	clear(m.stringBytes.laterRest)
	clear(m.values.laterRest)
	clear(m.nodes.laterRest)
	clear(m.tables.laterRest)
}
