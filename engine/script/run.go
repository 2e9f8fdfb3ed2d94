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

// Limits is what a script may use and what it begins with.
type Limits struct {
	Budget Budget
	// Seed is that of math.random, as if the script had called math.randomseed first.
	Seed int32
	// Measured has library functions take the steps that their work is worth. Without it they take those of the first releases, which were
	// too few: so a script of an old log ends where it ended then.
	Measured bool
	// Reclaims makes Budget.Bytes a limit of the memory that the script holds at a time (memory.go).
	Reclaims bool
	// Poll is asked now and then whether to go on; nil is yes. For a script in the log, its result must be deterministic.
	Poll func() error
}

// Run runs a program with its KEYS and ARGV and writes what it returns as a reply, or the error that it ends with. The
// label is what errors call the script: its hash. The bytes of keys and args must not change until Run returns.
//
// An error says that the script was stopped, by its budget or by Poll: nothing was written then.
func (s *State) Run(p *Proto, label string, keys, args [][]byte, limits Limits, to reply.Writer) error {
	return s.run(label, limits, to, func(t *thread) int {
		s.keys.list(s, keys)
		s.argv.list(s, args)
		return t.start(p)
	})
}

// start calls a program that has just been compiled, at the bottom of the stack.
func (t *thread) start(p *Proto) int {
	t.state.entry = function{proto: p, id: t.state.newID()}
	t.stack[0] = functionValue(&t.state.entry)
	return t.call(0, 0)
}

// run does what every script has in common. The body returns how many results lie at the bottom of the stack.
func (s *State) run(label string, limits Limits, to reply.Writer, body func(t *thread) int) (err error) {
	defer func() {
		if r := recover(); r != nil {
			switch r := r.(type) {
			case stopped:
				err = r.err
			case *scriptError: // from describeError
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
		answerError(to, failure.value.table(), s.errorText(failure.value.table(), label))
		return nil
	}
	s.memory.buildStart = s.allocated() // the reply stays until the end
	s.writeReply(s.result, to)
	return nil
}

func (s *State) begin(limits Limits) {
	s.held, s.late, s.measured = false, nil, limits.Measured
	s.steps, s.reserve = 0, limits.Budget.Steps
	s.poll = nil
	s.refill()
	s.poll = limits.Poll
	s.budget = limits.Budget
	s.beginMemory(limits)
	s.json, s.result, s.main.room = defaultJSON, Value{}, firstRoom
	s.serial, s.random, s.resp3, s.nested = firstSerial, newRandom(limits.Seed), false, 0
}

// end forgets what the script has left. None of its values is reachable afterwards: all tables that last are read-only. The stack is
// cleared now and then, and after every script that has used much memory.
func (s *State) end() {
	t := s.main
	if len(t.stack) != firstStack {
		t.stack = make([]Value, firstStack) // the next script pays for its own growth, as on every other replica
	}
	if s.runs++; s.runs%runsBetweenSweeps == 0 || s.allocated() > muchMemory {
		clear(t.stack)
		t.frames = nil
		s.args, s.digits = nil, nil
	}
	t.frames, t.top, t.handler = t.frames[:0], 0, nil
	s.result, s.entry, s.wanted = Value{}, function{}, wanted{}
	s.globals, s.registered = s.ofScripts, nil
	s.reply.reset(false)
	clear(s.reply.open[:cap(s.reply.open)])
	s.texts.reset()
	s.values.reset()
	s.nodes.reset()
	s.tables.reset()
	s.keys.forget()
	s.argv.forget()
	if s.memory.collectedAt > 0 {
		runtime.GC() // otherwise the next collection is paced by the memory that the script held
	}
}

const (
	runsBetweenSweeps = 1000
	muchMemory        = 64 << 10
	manyArguments     = 1000
)

// arguments is KEYS or ARGV. Its places are its own: a script may have put others in the table.
type arguments struct {
	table  *table
	places []Value
}

// list fills the table with strings that share the bytes given.
func (a *arguments) list(s *State, all [][]byte) {
	size := 0
	if len(all) > 0 {
		size = arrayFor(len(all))
	}
	s.charge(size * valueSize)
	if size > len(a.places) {
		a.places = make([]Value, size)
	}
	*a.table = table{array: a.places[:size:size], id: a.table.id}
	for i, b := range all {
		a.places[i] = s.textValue(alias(b).str())
	}
}

func (a *arguments) forget() {
	if clear(a.places); len(a.places) > manyArguments {
		a.places = nil
	}
	*a.table = table{id: a.table.id}
}

var (
	fieldSource = constant("source")
	fieldLine   = constant("line")
)

// longestMessage bounds what a script's end says, bytes.
const longestMessage = 1 << 20

var errHandling = errors.New("error in error handling")

// describeError makes a table of whatever a script ends with: err is its text, source and line say where it happened.
func (t *thread) describeError(v Value) Value {
	s := t.state
	if !v.isTable() {
		e := s.newTable(0, 0)
		message := cText(t.describe(v).str())
		e.set(s, fieldErr, s.textValue("ERR "+message[:min(len(message), longestMessage)]))
		v = tableValue(e)
	}
	source, line := "=[C]", -1
	level := 1
	if n := len(t.frames); n > 0 && t.frames[n-1].function == nil && t.frames[n-1].pc == 0 {
		level++ // the library function itself has failed, in its comparison or the like
	}
	if n := len(t.frames); n >= level && t.frames[n-level].function != nil {
		source = t.frames[n-level].function.proto.origin
		_, line = t.position(level)
	}
	if e := v.table(); !e.readonly {
		e.set(s, fieldSource, s.textValue(source))
		e.set(s, fieldLine, integer(line))
	}
	return v
}

// errorText is the reply for an error that describeError has made.
func (s *State) errorText(e *table, label string) string {
	message := e.field(s, fieldErr)
	if message.isNumber() {
		message = s.main.toText(message)
	}
	if !message.isString() {
		return "ERR unknown error"
	}
	answer := message.owned()
	if source, line := e.field(s, fieldSource), e.field(s, fieldLine); source.isString() && line.isNumber() {
		answer += " script: " + label + ", on " + source.str() + ":" + strconv.Itoa(int(line.float())) + "."
	}
	return oneLine(answer)
}
