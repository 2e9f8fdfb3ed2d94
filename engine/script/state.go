package script

import (
	"errors"
	"math"

	"github.com/larder-db/larder/engine/reply"
)

// State runs scripts, one at a time. It reuses its tables, stacks and buffers from one script to the next.
type State struct {
	// steps and bytes are the remaining budgets. Steps are granted in batches of pollInterval, with a call to poll
	// between batches; reserve holds the steps that have not been granted yet.
	steps   int
	reserve int
	bytes   int
	poll    func() error

	// The current globals, and the globals for EVAL, for function calls and for loading a library.
	globals, scriptGlobals, functionGlobals, loadGlobals *table
	registered                                           []Function
	target                                               targetFunction
	images                                               imageCache

	libraryObjects map[uint32]Value // by ID; nil until the State runs a fork

	stringMeta     *table // metatable of all strings
	main           *thread
	nested         int       // depth of calls from Go into Lua
	protections    int       // running calls that catch errors, including the one around the script
	serial         uint32    // ID of the most recently created object
	pairsIterator  *function // the function that pairs returns
	ipairsIterator *function // the function that ipairs returns
	random         random
	drewRandom     bool
	host           Host
	json           jsonOptions
	resp3          bool // redis.setresp(3) was called
	reply          replyBuilder
	meter          replyMeter
	args           [][]byte // arguments of redis.call; digits backs the formatted numbers
	digits         []byte
	keys           arguments
	argv           arguments
	buffer         []byte // scratch space for native functions that build a string
	stringBytes    pool[byte]
	values         pool[Value]
	nodes          pool[node]
	tables         pool[table]
	entry          function // the running main chunk
	result         Value
	runs           int
	budget         Budget // the initial budget of the run
	held           bool   // see Hold
	deferredErr    error  // aborts the script when the host returns

	measured bool   // see Limits
	nanBits  uint64 // Limits.NaN
	granted  int    // total bytes granted to the script so far
	memory   memory
}

// install adds native functions to t.
func (s *State) install(t *table, functions library) {
	for _, f := range functions {
		t.set(s, nameValue(f.name), s.nativeValue(f.f))
	}
}

// nativeSize is the memory charged for a native function and its captured variables, in bytes.
const nativeSize = 128

// nativeValue wraps f as a Lua function and charges for it.
func (s *State) nativeValue(f native) Value {
	s.charge(nativeSize)
	return functionValue(&function{native: f, id: s.newID()})
}

// allocated returns the number of bytes that the script has allocated so far.
func (s *State) allocated() int { return s.granted - s.bytes }

// NewState returns a State with all libraries loaded.
func NewState(host Host) *State {
	s := &State{steps: math.MaxInt, bytes: math.MaxInt, budget: Budget{Bytes: math.MaxInt}, host: host}
	s.reply.s, s.meter = s, replyMeter{reply.Discard, s}
	s.main = s.newThread(Value{})
	s.pairsIterator, s.ipairsIterator = s.nativeValue(baseNext).function(), s.nativeValue(ipairsNext).function()
	s.scriptGlobals = s.openGlobals()
	s.openRedis(true)
	s.keys.table, s.argv.table = s.newTable(0, 0), s.newTable(0, 0)
	s.globals.set(s, nameKEYS, tableValue(s.keys.table))
	s.globals.set(s, nameARGV, tableValue(s.argv.table))
	s.seal()
	s.functionGlobals = s.openGlobals()
	s.openRedis(false)
	s.seal()
	s.loadGlobals = s.newTable(0, 0)
	s.globals = s.loadGlobals
	s.openLoadAPI()
	s.seal()
	s.globals = s.scriptGlobals
	if s.serial >= firstSerial {
		panic("the library has more objects than numbers")
	}
	s.stringBytes.begin(byteBlock)
	s.values.begin(valueBlock)
	s.nodes.begin(nodeBlock)
	s.tables.begin(tableBlock)
	s.keys.reset() // a new State must count the same memory as a reused one
	s.argv.reset()
	return s
}

// firstSerial is where the IDs of a script's objects start. The gap below it lets the libraries grow without changing
// those IDs.
const firstSerial = 1 << 12

// openGlobals creates a globals table with all libraries except redis, makes it current and returns it.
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
	if s.stringMeta == nil {
		s.stringMeta = s.newTable(0, 1)
		s.stringMeta.set(s, eventIndex, tableValue(l))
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

// seal makes the current globals read-only, and makes reading an undefined global an error.
func (s *State) seal() {
	s.globals.meta = s.newTable(0, 1)
	s.globals.meta.set(s, eventIndex, s.nativeValue(missingGlobal))
	makeReadOnly(s.globals)
	makeReadOnly(s.stringMeta)
}

// makeReadOnly marks t read-only, and recursively its metatable and the tables in its hash part.
func makeReadOnly(t *table) {
	if t == nil || t.readonly {
		return
	}
	t.readonly = true
	makeReadOnly(t.meta)
	for i := range t.nodes {
		if v := t.nodes[i].val; v.isTable() {
			makeReadOnly(v.table())
		}
	}
}

// missingGlobal is the __index metamethod that raises the error for an undefined global.
func missingGlobal(c call) int {
	name := c.arg(1)
	if !name.isString() && !name.isNumber() {
		c.fail("Second argument to luaProtectedTableError must be a string or number")
	}
	c.fail("Script attempted to access nonexistent global variable '" + cString(c.stringArg(1).str()) + "'")
	return 0
}

// openLibrary creates a table of functions, stores it in the named global and returns it.
func (s *State) openLibrary(name string, functions library) *table {
	t := s.newTable(0, len(functions))
	s.install(t, functions)
	s.globals.set(s, nameValue(name), tableValue(t))
	return t
}

// Budget limits the resources of one run. Its units are counted identically on every machine.
type Budget struct {
	Steps int // loop iterations, calls, and the work of library functions
	Bytes int // total allocations, live or not; but see Limits.Reclaims
}

// pollInterval is the number of steps between two calls to Limits.Poll.
const pollInterval = 10_000

// BudgetError reports which budget a script has exhausted.
type BudgetError struct{ What string }

func (e *BudgetError) Error() string { return "script used up its budget of " + e.What }

// ErrElsewhere aborts a script that will be restarted elsewhere. Its reply and its log messages are discarded.
var ErrElsewhere = errors.New("to be run elsewhere")

// abort is the panic value that ends a script unconditionally: pcall does not catch it.
type abort struct{ err error }

// spendSteps deducts n steps, and aborts the script if its budget is exhausted.
func (s *State) spendSteps(n int) {
	if s.steps -= n; s.steps < 0 {
		s.refill()
	}
}

// Spend deducts steps and bytes for the host's work during a call. If that exhausts the budget, Spend does not return,
// unless Hold was called.
func (s *State) Spend(steps, bytes int) {
	s.spendSteps(steps)
	s.charge(bytes)
}

// AddSteps raises the budget of the running script.
func (s *State) AddSteps(n int) {
	s.budget.Steps += n
	s.reserve += n
}

// Hold defers any abort until Release or the end of Call, so that a write is not left half done. Once an abort is
// pending, the rest of the reply is dropped.
func (s *State) Hold() { s.held = true }

// Release ends a Hold, and carries out an abort that it has deferred.
func (s *State) Release() {
	s.held = false
	if s.deferredErr != nil {
		panic(abort{s.deferredErr})
	}
}

// Stop aborts the script from within Host.Call. The script cannot catch the error, and Run returns it.
func (s *State) Stop(err error) { s.halt(err) }

// halt aborts the script with err. After Hold, it only records the first such error.
func (s *State) halt(err error) {
	if !s.held {
		panic(abort{err})
	}
	if s.deferredErr == nil {
		s.deferredErr = err
	}
}

// callHost runs a command on the host and returns the converted reply. It carries out an abort that Hold has deferred.
func (s *State) callHost(args [][]byte) *replyBuilder {
	s.spendExtra(len(args) * extraArgument)
	r := &s.reply
	r.reset(s.resp3)
	s.host.Call(args, r)
	s.Release()
	return r
}

// spendRead spends the steps for reading v, if it is a long string.
func (s *State) spendRead(v Value, bytesPerStep int) {
	if v.n&kindMask == uint64(kindString) && v.len() > bytesPerStep && !v.isNumber() {
		s.spendSteps(v.len() / bytesPerStep)
	}
}

// rawEqual compares x and y without metamethods, and spends the steps for doing so.
func (s *State) rawEqual(x, y Value) bool {
	if x.isString() && y.isString() && x.len() == y.len() {
		s.spendCompare(x, y)
	}
	return equal(x, y)
}

// spendCompare spends the steps for comparing two strings. The cost does not depend on whether they share memory.
func (s *State) spendCompare(x, y Value) {
	if n := min(x.len(), y.len()); n > bytesPerStep {
		s.spendSteps(n / bytesPerStep)
	}
}

// spendSkip spends the steps for skipping n empty table slots.
func (s *State) spendSkip(n int) {
	if n >= slotsPerStep {
		s.spendSteps(n / slotsPerStep)
	}
	if n >= skippedPerExtra {
		s.spendExtra(n / skippedPerExtra)
	}
}

// spendCopy spends the steps for copying n arguments or results.
func (s *State) spendCopy(n int) {
	if n >= valuesPerStep {
		s.spendSteps(n / valuesPerStep)
	}
}

const (
	slotsPerStep  = 64
	valuesPerStep = 16
)

// hashed returns key with its hash cached if it is a string, and spends the steps for computing the hash.
func (s *State) hashed(key Value) Value {
	if key.isString() && key.n>>hashShift == 0 {
		s.spendRead(key, hashedPerStep)
		return key.hashed()
	}
	return key
}

const hashedPerStep = 32 // bytes hashed for one step

// refill calls poll and grants the next batch of steps. It aborts the script if poll fails or no steps remain.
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
	s.steps = min(s.reserve, pollInterval)
	s.reserve -= s.steps
}

// charge deducts n bytes from the memory budget, and aborts the script if the limit is exceeded.
func (s *State) charge(n int) {
	if s.bytes -= n; s.bytes < 0 {
		s.overdrawn(n)
	}
}

// newID returns the next object ID. IDs stand in for addresses in hashing and in tostring.
func (s *State) newID() uint32 {
	s.serial++
	return s.serial
}

// newTable creates a table with the given capacities of its array part and its hash part.
func (s *State) newTable(array, keys int) *table {
	s.charge(tableSize)
	t := &s.tables.take(1, tableBlock)[0]
	t.id = s.newID()
	if array > 0 || keys > 0 {
		t.resize(s, array, keys)
	}
	return t
}

// bytesValue returns a Lua string with a copy of b, and charges for it.
func (s *State) bytesValue(b []byte) Value {
	n := len(b)
	if n <= 1 {
		return alias(b)
	}
	s.charge(n)
	if n <= shortString {
		copied := s.stringBytes.take(n, byteBlock)
		copy(copied, b)
		return alias(copied)
	}
	if n > maxStringLen {
		s.throw("string length overflow")
	}
	return text(string(b))
}

// stringValue returns a Lua string that shares the bytes of t, which must never change. It does not charge for them.
func (s *State) stringValue(t string) Value {
	if len(t) > maxStringLen {
		s.throw("string length overflow")
	}
	return text(t)
}

// throw raises a Lua error without a source position.
func (s *State) throw(message string) { panic(&scriptError{value: text(message)}) }

// scriptError is the panic value of a Lua error, which a script can catch. The error may be any Lua value.
type scriptError struct{ value Value }

// Failure returns the host's error reply to the latest call, or "" if the call succeeded.
func (s *State) Failure() string { return s.reply.errorText }

// Steps returns the number of steps that the last script has spent.
func (s *State) Steps() int { return s.budget.Steps - s.reserve - s.steps }

// Left returns the unused budget of the last script.
func (s *State) Left() Budget { return Budget{s.reserve + s.steps, s.bytes} }
