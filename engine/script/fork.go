package script

import (
	"slices"
	"unsafe"

	"github.com/larder-db/larder/engine/reply"
)

// A fork is a copy of a running script that continues on another State, to predict the script's next calls. It shares only
// strings and code with its parent, which are immutable, so it cannot affect the parent's results, steps or memory.
//
// A fork is approximate. It gets guessed replies, and cannot copy state that is held in Go variables: coroutines, and running
// library functions such as pcall. Wherever it cannot continue, it skips to the next iteration of the enclosing loop.

// The costs of a fork, in steps.
const (
	copiedValuesPerStep = 8
	stepsPerSkip        = 100
)

// ForkHooks notifies the host of a fork.
type ForkHooks struct {
	Copied func() // the fork is about to run
	Failed func() // it has raised a Lua error
}

// RunFork runs a fork of parent, which must be within Host.Call, until it ends or is stopped. The fork begins by repeating that call.
// limits.Poll is also called while the parent is copied.
func (s *State) RunFork(parent *State, limits Limits, hooks ForkHooks) {
	_ = s.run("", limits, reply.Discard, func(t *thread) int { // the reason of its end does not matter
		frames := s.copyRun(parent)
		hooks.Copied()
		t.continueFork(frames, hooks.Failed)
		return 0
	})
}

// continueFork executes the copied frames.
func (t *thread) continueFork(frames []frame, failed func()) {
	if top := &frames[len(frames)-1]; top.isAt(opCall) || top.isAt(opTailCall) {
		top.pc--
	} else {
		frames = t.skipIteration(frames)
	}
	run := func() {
		t.frames = append(t.frames[:0], frames...)
		t.execute(entryDepth(frames))
		frames = append(frames[:0], t.frames...)
		t.frames = t.frames[:0]
	}
	keepFrames := func(err Value) Value {
		frames = append(frames[:0], t.frames...)
		return err
	}
	for len(frames) > 0 {
		if t.protect(run, keepFrames) != nil {
			failed()
		}
		frames = t.skipIteration(frames)
	}
}

// isAt reports whether the frame is executing an instruction with the given opcode.
func (f *frame) isAt(op opcode) bool {
	return f.function != nil && f.pc > 0 && f.function.proto.code[f.pc-1].op() == op
}

// entryDepth returns the depth of the topmost frame that was called from Go.
func entryDepth(frames []frame) int {
	depth := len(frames)
	for depth > 1 && frames[depth-2].isAt(opCall) {
		depth--
	}
	return depth
}

// skipIteration unwinds the frames to the end of the body of the innermost running loop. It returns nil if there is none.
func (t *thread) skipIteration(frames []frame) []frame {
	t.state.spendSteps(stepsPerSkip)
	for ; len(frames) > 0; frames = frames[:len(frames)-1] {
		f := &frames[len(frames)-1]
		if f.function == nil {
			continue
		}
		code, next := f.function.proto.code, int(f.pc)
		t.state.spendSteps(len(code) >> codeShift)
		for pc := next; pc < len(code); pc++ {
			op := code[pc].op()
			endsLoop := op == opLoop || op == opForLoop || op == opForEach
			if endsLoop && pc+1+code[pc].d() < next {
				f.pc = int32(pc)
				return frames
			}
		}
	}
	return nil
}

// copyRun gives s a copy of all values that the parent's script can reach, and returns a copy of its frames.
func (s *State) copyRun(parent *State) []frame {
	if s.libraryObjects == nil {
		s.indexLibrary()
	}
	s.serial, s.random, s.json, s.resp3 = parent.serial, parent.random, parent.json, parent.resp3
	c := heapCopy{to: s, copies: map[unsafe.Pointer]Value{}}
	c.copyTableTo(s.keys.table, parent.keys.table)
	c.copyTableTo(s.argv.table, parent.argv.table)
	s.globals = c.value(tableValue(parent.globals)).table()

	t, from := s.main, parent.main
	t.ensureStack(len(from.stack) - stackSlack)
	c.replace(t.stack[:copy(t.stack, from.stack)])
	t.top, t.maxPaidFrames = from.top, from.maxPaidFrames
	frames := slices.Clone(from.frames)
	for i, f := range frames {
		if f.function != nil {
			frames[i].function = c.value(functionValue(f.function)).function()
		}
	}
	c.drain()
	return frames
}

// indexLibrary fills libraryObjects.
func (s *State) indexLibrary() {
	s.libraryObjects = map[uint32]Value{}
	var add func(v Value)
	add = func(v Value) {
		id, ok := libraryID(v)
		if !ok || !s.libraryObjects[id].isNil() {
			return
		}
		s.libraryObjects[id] = v
		if !v.isTable() {
			return
		}
		for _, n := range v.table().nodes {
			add(n.val)
		}
		if meta := v.table().meta; meta != nil {
			add(tableValue(meta))
		}
	}
	for _, t := range []*table{s.scriptGlobals, s.functionGlobals, s.loadGlobals, s.stringMeta} {
		add(tableValue(t))
	}
	add(functionValue(s.pairsIterator))
	add(functionValue(s.ipairsIterator))
}

// libraryID returns the ID of a table or function of the libraries, which is the same in every State.
func libraryID(v Value) (id uint32, ok bool) {
	switch {
	case v.isTable():
		return v.table().id, v.table().readonly
	case v.isFunction():
		f := v.function()
		return f.id, f.native != nil && f.id < firstSerial
	}
	return 0, false
}

// heapCopy copies objects to another State. Copies keep their IDs, and so their positions as keys of tables.
type heapCopy struct {
	to      *State
	copies  map[unsafe.Pointer]Value // by the address of the original
	pending []Value                  // copies that still refer to originals
}

// value returns the counterpart of v.
func (c *heapCopy) value(v Value) Value {
	kind := v.kind()
	if v.p == nil || kind == kindNumber || kind == kindString || kind == kindUserdata {
		return v
	}
	if id, ok := libraryID(v); ok {
		return c.to.libraryObjects[id]
	}
	if copied, ok := c.copies[v.p]; ok {
		return copied
	}
	c.to.Spend(stepsPerObject, tableSize)
	switch kind {
	case kindTable:
		return c.copyTableTo(new(table), v.table())
	case kindFunction:
		return c.add(v, functionValue(v.function().clone()))
	case kindThread:
		return c.add(v, threadValue(&thread{state: c.to, id: v.thread().id, status: dead}))
	}
	return c.add(v, cellValue(&cell{(*cell)(v.p).v}))
}

func (c *heapCopy) add(original, copied Value) Value {
	c.copies[original.p] = copied
	c.pending = append(c.pending, copied)
	return copied
}

func (c *heapCopy) copyTableTo(to, from *table) Value {
	c.to.Spend(len(from.nodes), len(from.array)*valueSize+len(from.nodes)*nodeSize)
	*to = *from
	to.array, to.nodes = slices.Clone(from.array), slices.Clone(from.nodes)
	return c.add(tableValue(from), tableValue(to))
}

// clone returns a function that shares only its cells with f.
func (f *function) clone() *function {
	copied := &function{proto: f.proto, upvalues: slices.Clone(f.upvalues), id: f.id}
	switch {
	case f.cloneNative != nil:
		copied.native = f.cloneNative()
	case f.native != nil:
		copied.native = func(c call) int {
			c.throw("the function cannot be forked")
			return 0
		}
	}
	return copied
}

// replace overwrites values with their counterparts.
func (c *heapCopy) replace(values []Value) {
	c.to.spendSteps(len(values) / copiedValuesPerStep)
	for i, v := range values {
		if v.p != nil && !v.isString() {
			values[i] = c.value(v)
		}
	}
}

// drain replaces the references of all pending copies.
func (c *heapCopy) drain() {
	for len(c.pending) > 0 {
		v := c.pending[len(c.pending)-1]
		c.pending = c.pending[:len(c.pending)-1]
		switch v.kind() {
		case kindTable:
			t := v.table()
			c.replace(t.array)
			for i := range t.nodes {
				n := &t.nodes[i]
				n.key, n.val = c.value(n.key), c.value(n.val)
			}
			if t.meta != nil {
				t.meta = c.value(tableValue(t.meta)).table()
			}
		case kindFunction:
			upvalues := v.function().upvalues
			for i, captured := range upvalues {
				upvalues[i] = (*cell)(c.value(cellValue(captured)).p)
			}
		case kindNil: // a cell
			captured := (*cell)(v.p)
			captured.v = c.value(captured.v)
		}
	}
}
