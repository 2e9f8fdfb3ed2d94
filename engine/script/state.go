package script

import (
	"errors"
	"math"

	"github.com/larder-db/larder/engine/reply"
)

// State runs scripts, one at a time. Its tables, stacks and buffers serve again for the next script.
type State struct {
	// steps and bytes are what is left of the budgets. Steps come in portions, between which the host is asked whether
	// to go on; reserve is what has not been portioned out.
	steps   int
	reserve int
	bytes   int
	poll    func() error

	// The global variables: those in use, and what they are for EVAL, for functions, and while a library is loaded.
	globals, ofScripts, ofFunctions, ofLibraries *table
	registered                                   []Function
	wanted                                       wanted

	strings *table // the metatable of strings
	main    *thread
	nested  int       // calls from Go into Lua that are under way
	serial  uint32    // of the latest object
	nexts   *function // next, as pairs returns it
	counts  *function // what ipairs returns
	random  random
	host    Host
	json    jsonOptions
	resp3   bool // redis.setresp(3) was called
	reply   in
	toll    toll
	args    [][]byte // of redis.call, and the numbers among them
	digits  []byte
	keys    arguments
	argv    arguments
	buffer  []byte // for library functions that write a string
	texts   pool[byte]
	values  pool[Value]
	nodes   pool[node]
	tables  pool[table]
	entry   function // the program that runs
	result  Value
	runs    int
	budget  Budget // what the script began with
	held    bool   // see Hold
	late    error  // why the script ends when the host returns

	measured bool // see Limits
	granted  int  // bytes that the script was allowed to allocate so far
	memory   memory
}

// install puts functions into a table.
func (s *State) install(t *table, functions library) {
	for _, f := range functions {
		t.set(s, nameValue(f.name), s.nativeValue(f.f))
	}
}

// nativeSize is what a function of the library takes with the variables that it captures, bytes.
const nativeSize = 128

func (s *State) nativeValue(f native) Value {
	s.charge(nativeSize)
	return functionValue(&function{native: f, id: s.newID()})
}

// allocated is how many bytes the script has allocated so far.
func (s *State) allocated() int { return s.granted - s.bytes }

// NewState makes a State with all of the library.
func NewState(host Host) *State {
	s := &State{steps: math.MaxInt, bytes: math.MaxInt, budget: Budget{Bytes: math.MaxInt}, host: host}
	s.reply.s, s.toll = s, toll{reply.Discard, s}
	s.main = s.newThread(Value{})
	s.nexts, s.counts = s.nativeValue(baseNext).function(), s.nativeValue(baseCount).function()
	s.ofScripts = s.openGlobals()
	s.openRedis(true)
	s.keys.table, s.argv.table = s.newTable(0, 0), s.newTable(0, 0)
	s.globals.set(s, nameKEYS, tableValue(s.keys.table))
	s.globals.set(s, nameARGV, tableValue(s.argv.table))
	s.seal()
	s.ofFunctions = s.openGlobals()
	s.openRedis(false)
	s.seal()
	s.ofLibraries = s.newTable(0, 0)
	s.globals = s.ofLibraries
	s.openRegistry()
	s.seal()
	s.globals = s.ofScripts
	if s.serial >= firstSerial {
		panic("the library has more objects than numbers")
	}
	s.texts.begin(byteBlock)
	s.values.begin(valueBlock)
	s.nodes.begin(nodeBlock)
	s.tables.begin(tableBlock)
	s.keys.forget() // a new State must count the same memory as a reused one
	s.argv.forget()
	return s
}

// firstSerial is the number of the first object of a script. It leaves room for the library to grow.
const firstSerial = 1 << 12

// openGlobals makes a table of global variables with all that is not Redis's own, and lets it be the one in use.
func (s *State) openGlobals() *table {
	s.globals = s.newTable(0, 0)
	s.install(s.globals, baseLibrary)
	s.openLibrary("coroutine", coroutineLibrary)
	s.openLibrary("table", tableLibrary)
	m := s.openLibrary("math", mathLibrary)
	m.set(s, nameValue("pi"), number(math.Pi))
	m.set(s, nameValue("huge"), number(math.Inf(1)))
	m.set(s, nameValue("mod"), m.field(s, constant("fmod")))
	l := s.openLibrary("string", stringLibrary)
	if s.strings == nil {
		s.strings = s.newTable(0, 1)
		s.strings.set(s, eventIndex, tableValue(l))
	}
	s.openLibrary("os", library{{"clock", osClock}})
	s.openLibrary("bit", bitLibrary)
	s.openLibrary("struct", structLibrary)
	m = s.openLibrary("cmsgpack", cmsgpackLibrary)
	m.set(s, nameValue("_NAME"), constant("cmsgpack"))
	m.set(s, nameValue("_VERSION"), constant("lua-cmsgpack 0.4.0"))
	m.set(s, nameValue("_COPYRIGHT"), constant("Copyright (C) 2012, Salvatore Sanfilippo"))
	m.set(s, nameValue("_DESCRIPTION"), constant("MessagePack C implementation for Lua"))
	s.globals.set(s, nameValue("cjson"), tableValue(s.openJSON(&s.json)))
	s.globals.set(s, nameValue("_G"), tableValue(s.globals))
	s.globals.set(s, nameValue("_VERSION"), constant("Lua 5.1"))
	return s.globals
}

// seal lets no script change the global variables, nor read one that is not there.
func (s *State) seal() {
	s.globals.meta = s.newTable(0, 1)
	s.globals.meta.set(s, eventIndex, s.nativeValue(missingGlobal))
	protect(s.globals)
	protect(s.strings)
}

// protect makes a table and all that it leads to read-only.
func protect(t *table) {
	if t == nil || t.readonly {
		return
	}
	t.readonly = true
	protect(t.meta)
	for i := range t.nodes {
		if v := t.nodes[i].val; v.isTable() {
			protect(v.table())
		}
	}
}

func missingGlobal(c call) int {
	name := c.arg(1)
	if !name.isString() && !name.isNumber() {
		c.fail("Second argument to luaProtectedTableError must be a string or number")
	}
	c.fail("Script attempted to access nonexistent global variable '" + cText(c.textArg(1).str()) + "'")
	return 0
}

func (s *State) openLibrary(name string, functions library) *table {
	t := s.newTable(0, len(functions))
	s.install(t, functions)
	s.globals.set(s, nameValue(name), tableValue(t))
	return t
}

// Budget is the limit of one script. Its units are counted the same way on every machine.
type Budget struct {
	Steps int // loops, calls, and the work that library functions do
	Bytes int // of all that it allocates, whether still in use or not; but see Limits.Reclaims
}

// portion is how many steps are done between two questions to the host.
const portion = 10_000

// BudgetError says which budget a script has used up.
type BudgetError struct{ What string }

func (e *BudgetError) Error() string { return "script used up its budget of " + e.What }

// ErrElsewhere ends a script that begins anew somewhere else. Nobody sees what it has answered or logged.
var ErrElsewhere = errors.New("to be run elsewhere")

// stopped ends a script whatever it says: pcall does not catch it.
type stopped struct{ err error }

// work takes n steps.
func (s *State) work(n int) {
	if s.steps -= n; s.steps < 0 {
		s.refill()
	}
}

// Spend takes steps and bytes for what the host does in a call. It does not return where they are used up, unless Hold was called.
func (s *State) Spend(steps, bytes int) {
	s.work(steps)
	s.charge(bytes)
}

// Hold has the end of the budget wait until the host has returned from Call: a change must not stay half done. Further parts of the
// reply are dropped.
func (s *State) Hold() { s.held = true }

// Stop ends the script, whatever it says, from within a call of the host's. Run returns the error.
func (s *State) Stop(err error) { s.halt(err) }

// halt ends the script.
func (s *State) halt(err error) {
	if !s.held {
		panic(stopped{err})
	}
	if s.late == nil {
		s.late = err
	}
}

// callHost has the host run a command.
func (s *State) callHost(args [][]byte) *in {
	s.extra(len(args) * extraArgument)
	r := &s.reply
	r.reset(s.resp3)
	s.host.Call(args, r)
	s.held = false
	if s.late != nil {
		panic(stopped{s.late})
	}
	return r
}

// read takes the steps for going through a long string.
func (s *State) read(v Value, bytesPerStep int) {
	if v.n&kindMask == uint64(kindString) && v.len() > bytesPerStep && !v.isNumber() {
		s.work(v.len() / bytesPerStep)
	}
}

// same is raw equality, with the steps that it takes.
func (s *State) same(x, y Value) bool {
	if x.isString() && y.isString() && x.len() == y.len() {
		s.compared(x, y)
	}
	return equal(x, y)
}

// compared takes the steps for comparing two strings. That they may share their bytes makes no difference.
func (s *State) compared(x, y Value) {
	if n := min(x.len(), y.len()); n > bytesPerStep {
		s.work(n / bytesPerStep)
	}
}

// skipped takes the steps for empty places of a table.
func (s *State) skipped(n int) {
	if n >= placesPerStep {
		s.work(n / placesPerStep)
	}
	if n >= skippedPerExtra {
		s.extra(n / skippedPerExtra)
	}
}

// copied takes the steps for a long list of arguments or results.
func (s *State) copied(n int) {
	if n >= valuesPerStep {
		s.work(n / valuesPerStep)
	}
}

const (
	placesPerStep = 64
	valuesPerStep = 16
)

// hashed is a key with its hash known.
func (s *State) hashed(key Value) Value {
	if key.isString() && key.n>>hashShift == 0 {
		s.read(key, hashedPerStep)
		return key.hashed()
	}
	return key
}

const hashedPerStep = 32 // bytes for the price of a step

// refill hands out the next portion.
func (s *State) refill() {
	if s.poll != nil {
		if err := s.poll(); err != nil {
			s.halt(err)
		}
	}
	s.reserve += s.steps
	if s.reserve <= 0 {
		s.halt(&BudgetError{"steps"})
	}
	s.steps = min(s.reserve, portion)
	s.reserve -= s.steps
}

// charge takes n bytes.
func (s *State) charge(n int) {
	if s.bytes -= n; s.bytes < 0 {
		s.overdrawn(n)
	}
}

func (s *State) newID() uint32 {
	s.serial++
	return s.serial
}

// newTable makes a table with room for so many places in its array and so many other keys.
func (s *State) newTable(array, keys int) *table {
	s.charge(tableSize)
	t := &s.tables.take(1, tableBlock)[0]
	t.id = s.newID()
	if array > 0 || keys > 0 {
		t.resize(s, array, keys)
	}
	return t
}

// bytesValue is a string with a copy of b.
func (s *State) bytesValue(b []byte) Value {
	n := len(b)
	if n <= 1 {
		return alias(b)
	}
	s.charge(n)
	if n <= shortString {
		copied := s.texts.take(n, byteBlock)
		copy(copied, b)
		return alias(copied)
	}
	if n > maxStringLen {
		s.throw("string length overflow")
	}
	return text(string(b))
}

// textValue is a string that shares the bytes of t, which never change.
func (s *State) textValue(t string) Value {
	if len(t) > maxStringLen {
		s.throw("string length overflow")
	}
	return text(t)
}

func (s *State) throw(message string) { panic(&scriptError{value: text(message)}) }

// scriptError is an error that a script can catch. It may be any value.
type scriptError struct{ value Value }

// Failure is the error that the host has answered in the latest call, or "".
func (s *State) Failure() string { return s.reply.reason }

// Steps is how many steps the last script has taken.
func (s *State) Steps() int { return s.budget.Steps - s.reserve - s.steps }

// Left is what the last script has left of its budget.
func (s *State) Left() Budget { return Budget{s.reserve + s.steps, s.bytes} }
