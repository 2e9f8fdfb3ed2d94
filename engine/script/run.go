package script

import (
	"errors"
	"runtime"
	"strconv"

	"github.com/larder-db/larder/engine/reply"
)

var (
	nameKEYS = nameValue("KEYS")
	nameARGV = nameValue("ARGV")
)

// Limits holds the resource limits and the initial settings of a run.
type Limits struct {
	Budget Budget
	// Seed seeds math.random, as if the script had first called math.randomseed.
	Seed int32
	// Measured makes library functions cost steps in proportion to their work. Otherwise they have the lower costs of
	// the first releases, so that a script in an old log stops at the same point on replay.
	Measured bool
	// Reclaims makes Budget.Bytes limit the memory that the script holds at any one time (see memory.go).
	Reclaims bool
	// NaN, unless it is 0, is the bit pattern that struct.pack with the format f and the bit library use for every NaN.
	NaN uint64
	// Poll, if not nil, is called periodically, and aborts the script by returning an error. For a script in the log,
	// its result must be deterministic.
	Poll func() error
}

// Run runs p with the given KEYS and ARGV, and writes its return value or its Lua error as a reply. label, the script's
// hash, identifies it in error replies. The bytes of keys and args must not change until Run returns.
//
// Run returns an error if the script was aborted, such as by its budget, Poll or Stop. No reply is written in that
// case.
func (s *State) Run(p *Proto, label string, keys, args [][]byte, limits Limits, to reply.Writer) error {
	return s.run(label, limits, to, func(t *thread) int {
		s.keys.fill(s, keys)
		s.argv.fill(s, args)
		return t.start(p)
	})
}

// start calls the main chunk p at the bottom of the stack and returns its number of results.
func (t *thread) start(p *Proto) int {
	t.state.entry = function{proto: p, id: t.state.newID()}
	t.stack[0] = functionValue(&t.state.entry)
	return t.call(0, 0)
}

// run prepares the State, calls body, writes the result or the error as a reply, and cleans up. body returns the number
// of results that it has left at the bottom of the stack.
func (s *State) run(label string, limits Limits, to reply.Writer, body func(t *thread) int) (err error) {
	defer func() {
		if r := recover(); r != nil {
			switch r := r.(type) {
			case abort:
				err = r.err
			case *scriptError: // raised by describeError
				err = errHandling
			default:
				panic(r)
			}
		}
		s.end()
	}()
	s.begin(limits)
	t := s.main
	failure := t.protect(func() {
		if body(t) > 0 {
			s.result = t.stack[0]
		}
	}, t.describeError)
	if failure != nil {
		writeError(to, failure.value.table(), s.errorText(failure.value.table(), label))
		return nil
	}
	s.memory.buildStart = s.allocated() // the reply counts as held until the run ends
	s.writeReply(s.result, to)
	return nil
}

// begin initializes the budgets and the per-run settings.
func (s *State) begin(limits Limits) {
	s.held, s.deferredErr, s.measured, s.nanBits = false, nil, limits.Measured, limits.NaN
	s.steps, s.reserve = 0, limits.Budget.Steps
	s.poll = nil
	s.refill()
	s.poll = limits.Poll
	s.budget = limits.Budget
	s.beginMemory(limits)
	s.json, s.result, s.main.maxPaidFrames = defaultJSON, Value{}, initialFrames
	s.serial, s.random, s.resp3, s.nested = firstSerial, newRandom(limits.Seed), false, 0
	s.drewRandom = false
}

// end discards the state of the finished run. None of the script's values is reachable afterwards, because all tables
// that persist are read-only or restored. The stack is cleared periodically, and after every script that has allocated more than
// sweepBytes.
func (s *State) end() {
	t := s.main
	if len(t.stack) != initialStackSize {
		t.stack = make([]Value, initialStackSize) // the next script must pay for its own growth, as on every other replica
	}
	if s.runs++; s.runs%runsBetweenSweeps == 0 || s.allocated() > sweepBytes {
		clear(t.stack)
		t.frames = nil
		s.args, s.digits = nil, nil
	}
	t.frames, t.top, t.handler = t.frames[:0], 0, nil
	s.result, s.entry, s.target = Value{}, function{}, targetFunction{}
	s.globals, s.registered = s.scriptGlobals, nil
	s.reply.reset(false)
	clear(s.reply.open[:cap(s.reply.open)])
	s.images.endRun(s.memory.epoch != 0)
	s.stringBytes.reset()
	s.values.reset()
	s.nodes.reset()
	s.tables.reset()
	s.keys.reset()
	s.argv.reset()
	if s.memory.collectedAt > 0 {
		runtime.GC() // otherwise the next collection is paced by the memory that the script held
	}
}

const (
	runsBetweenSweeps  = 1000
	sweepBytes         = 64 << 10
	maxReusedArguments = 1000
)

// arguments is the KEYS or ARGV table. It keeps its own reference to the reusable slots, because a script may cause the
// table's array to be replaced.
type arguments struct {
	table *table
	slots []Value
}

// fill sets the table's elements to strings that alias the given bytes.
func (a *arguments) fill(s *State, all [][]byte) {
	size := 0
	if len(all) > 0 {
		size = grownArraySize(len(all))
	}
	s.charge(size * valueSize)
	if size > len(a.slots) {
		a.slots = make([]Value, size)
	}
	*a.table = table{array: a.slots[:size:size], id: a.table.id}
	for i, b := range all {
		a.slots[i] = s.stringValue(alias(b).str())
	}
}

// reset empties the table, and keeps the slots for reuse unless there are too many.
func (a *arguments) reset() {
	if clear(a.slots); len(a.slots) > maxReusedArguments {
		a.slots = nil
	}
	*a.table = table{id: a.table.id}
}

var (
	fieldSource = constant("source")
	fieldLine   = constant("line")
)

// maxMessageLen limits the message of an uncaught error, in bytes.
const maxMessageLen = 1 << 20

var errHandling = errors.New("error in error handling")

// describeError is the handler for uncaught errors. It converts v to a table with the message in err and the position
// in source and line.
func (t *thread) describeError(v Value) Value {
	s := t.state
	if !v.isTable() {
		e := s.newTable(0, 0)
		message := cString(t.toString(v).str())
		e.set(s, fieldErr, s.stringValue("ERR "+message[:min(len(message), maxMessageLen)]))
		v = tableValue(e)
	}
	source, line := "=[C]", -1
	level := 1
	if n := len(t.frames); n > 0 && t.frames[n-1].function == nil && t.frames[n-1].pc == 0 {
		level++ // the native function itself failed, for example in a comparison
	}
	if n := len(t.frames); n >= level && t.frames[n-level].function != nil {
		source = t.frames[n-level].function.proto.origin
		_, line = t.position(level)
	}
	if e := v.table(); !e.readonly {
		e.set(s, fieldSource, s.stringValue(source))
		e.set(s, fieldLine, integer(line))
	}
	return v
}

// errorText returns the error reply for a table from describeError.
func (s *State) errorText(e *table, label string) string {
	message := e.field(s, fieldErr)
	if message.isNumber() {
		message = s.main.numberToString(message)
	}
	if !message.isString() {
		return "ERR unknown error"
	}
	replyText := message.owned()
	if source, line := e.field(s, fieldSource), e.field(s, fieldLine); source.isString() && line.isNumber() {
		replyText += " script: " + label + ", on " + source.str() + ":" + strconv.Itoa(int(line.float())) + "."
	}
	return oneLine(replyText)
}
