package script

import (
	"strings"

	"github.com/larder-db/larder/engine/reply"
)

// Function is a function that a library has registered.
type Function struct {
	Name, Description string
	Described         bool // a description was given, possibly an empty one
	Flags             []string
	callback          Value
}

// Load runs a library's top-level code, as FUNCTION LOAD does, and returns the functions that it registers. Errors have
// redis-server's text without the leading error code.
func (s *State) Load(p *Proto, limits Limits) ([]Function, error) {
	var all []Function
	var recorder errorRecorder
	s.target = targetFunction{}
	err := s.run("", limits, &recorder, func(t *thread) int {
		t.runLibrary(p)
		all = s.registered
		return 0
	})
	switch {
	case err != nil:
		return nil, err
	case recorder.message != "":
		return nil, Error("Error registering functions: " + recorder.message)
	case len(all) == 0:
		return nil, Error("No functions registered")
	}
	for i := range all {
		all[i].callback = Value{} // must not outlive the run
	}
	return all, nil
}

// RunFunction calls a library's function with keys and arguments, as FCALL does. Every call finds the library as if it had
// just been loaded (functions_image.go), so a long-running replica behaves like one that has just started.
func (s *State) RunFunction(library *Proto, name string, keys, args [][]byte, limits Limits, to reply.Writer) error {
	s.target = targetFunction{name: name}
	err := s.run(name, limits, to, func(t *thread) int {
		t.enterLibrary(library)
		f := s.target.callback
		if s.target = (targetFunction{}); f.isNil() {
			panic(abort{errNoFunction})
		}
		s.keys.fill(s, keys)
		s.argv.fill(s, args)
		t.stack[0], t.stack[1], t.stack[2] = f, tableValue(s.keys.table), tableValue(s.argv.table)
		return t.call(0, 2)
	})
	if err == errNoFunction {
		to.Error("ERR " + err.Error())
		return nil
	}
	return err
}

const errNoFunction = Error("Function not found")

// runLibrary runs a library's top-level code with the restricted load-time globals, then switches to the globals for
// functions.
func (t *thread) runLibrary(p *Proto) {
	s := t.state
	s.globals = s.loadGlobals
	t.start(p)
	s.globals = s.functionGlobals
}

// errorRecorder is a reply.Writer that records an error message, without the source position that run appends.
type errorRecorder struct {
	reply.Writer
	message string
}

func (r *errorRecorder) Error(message string) {
	r.message, _, _ = strings.Cut(message, " script: , on ")
}

func (r *errorRecorder) Null() {}

// openLoadAPI adds the redis and server tables that a library sees while it is loaded to the current globals.
func (s *State) openLoadAPI() {
	t := s.newTable(0, 0)
	s.install(t, library{{"register_function", registerFunction}, {"log", redisLog}})
	for i, name := range []string{"LOG_DEBUG", "LOG_VERBOSE", "LOG_NOTICE", "LOG_WARNING"} {
		t.set(s, nameValue(name), integer(i))
	}
	t.set(s, nameValue("REDIS_VERSION"), constant(redisVersion))
	t.set(s, nameValue("REDIS_VERSION_NUM"), integer(redisVersionNumber))
	t.meta = s.newTable(0, 1)
	t.meta.set(s, eventIndex, s.nativeValue(missingGlobal))
	s.globals.set(s, nameValue("redis"), tableValue(t))
	s.globals.set(s, nameValue("server"), tableValue(t))
}

// targetFunction is the function that RunFunction is about to call. While the library is reloaded for the call, other
// registrations are ignored: Load has already validated them.
type targetFunction struct {
	name     string
	callback Value
}

// registerFunction implements redis.register_function. During RunFunction it only records the target's callback.
func registerFunction(c call) int {
	s := c.state
	if s.globals != s.loadGlobals {
		c.raise("ERR redis.register_function can only be called on FUNCTION LOAD command")
	}
	if s.target.name != "" && c.n == 2 {
		if given := c.arg(0); given.isString() {
			s.noteCallback(given.str(), c.arg(1))
		} else if given.isNumber() {
			s.noteCallback(c.stringArg(0).str(), c.arg(1))
		}
		return 0
	}
	var f Function
	switch c.n {
	case 1:
		if !c.arg(0).isTable() {
			c.raise("ERR calling redis.register_function with a single argument is only applicable to Lua table " +
				"(representing named arguments).")
		}
		f = c.namedArguments(c.arg(0).table())
	case 2:
		if name := c.arg(0); name.isString() || name.isNumber() {
			f.Name = c.stringArg(0).owned()
		} else {
			c.raise("ERR first argument to redis.register_function must be a string")
		}
		if f.callback = c.arg(1); !f.callback.isFunction() {
			c.raise("ERR second argument to redis.register_function must be a function")
		}
	default:
		c.raise("ERR wrong number of arguments to redis.register_function")
	}
	if s.target.name != "" {
		s.noteCallback(f.Name, f.callback)
		return 0
	}
	c.checkFunction(f)
	c.state.registered = append(c.state.registered, f)
	return 0
}

// noteCallback records a registration during RunFunction.
func (s *State) noteCallback(name string, callback Value) {
	if name == s.target.name {
		s.target.callback = callback
	}
	if m := s.images.recording; m != nil {
		m.callbacks[strings.Clone(name)] = callback
	}
}

const registeredSize = 128

// checkFunction raises an error if f's name is invalid or already registered, and charges for the registration.
func (c call) checkFunction(f Function) {
	if !isLibraryName(f.Name) {
		c.raise("ERR " + string(errInvalidName))
	}
	c.state.charge(registeredSize)
	c.state.spendSteps(len(c.state.registered) / 16)
	for _, other := range c.state.registered {
		if other.Name == f.Name {
			c.raise("ERR Function already exists in the library")
		}
	}
}

// namedArguments parses the table form of redis.register_function.
func (c call) namedArguments(t *table) Function {
	var f Function
	for k, v, _ := t.next(c.state, Value{}); !k.isNil(); k, v, _ = t.next(c.state, k) {
		if !k.isString() && !k.isNumber() {
			c.raise("ERR named argument key given to redis.register_function is not a string")
		}
		isText := v.isString() || v.isNumber()
		if v.isNumber() {
			v = c.numberToString(v)
		}
		switch strings.ToLower(c.toString(k).str()) {
		case "function_name":
			if !isText {
				c.raise("ERR function_name argument given to redis.register_function must be a string")
			}
			f.Name = v.owned()
		case "description":
			if !isText {
				c.raise("ERR description argument given to redis.register_function must be a string")
			}
			f.Description, f.Described = v.owned(), true
		case "callback":
			if !v.isFunction() {
				c.raise("ERR callback argument given to redis.register_function must be a function")
			}
			f.callback = v
		case "flags":
			if !v.isTable() {
				c.raise("ERR flags argument to redis.register_function must be a table representing function flags")
			}
			f.Flags = c.parseFlags(v.table())
		default:
			c.raise("ERR unknown argument given to redis.register_function")
		}
	}
	if f.Name == "" {
		c.raise("ERR redis.register_function must get a function name argument")
	}
	if f.callback.isNil() {
		c.raise("ERR redis.register_function must get a callback argument")
	}
	return f
}

// parseFlags returns the canonical names of the flags listed in t. It raises an error for an unknown flag.
func (c call) parseFlags(t *table) []string {
	var all []string
	for i := 1; !t.at(c.state, i).isNil(); i++ {
		v, known := t.at(c.state, i), false
		for _, flag := range flagNames {
			if v.isString() && strings.EqualFold(v.str(), flag) {
				all, known = append(all, flag), true
			}
		}
		if !known {
			c.raise("ERR unknown flag given")
		}
	}
	return all
}
