package command

import (
	"bytes"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/script"
)

// functionCommands manage and call functions: scripts that the shard stores in libraries (see keyspace.Libraries).
// FCALL is logged with the function's name, which every replica resolves in its own state. The rules for scripts apply
// to functions too.
//
// A library's source runs when it is loaded, to find the functions that it registers, and again for each call. A call
// therefore never sees variables left by an earlier call, which a replica that has just restarted would lack.
//
// The server implements FUNCTION HELP, KILL and STATS.
var functionCommands = []Command{
	{
		Name: "FUNCTION", Arity: -2, Group: "scripting", Since: "7.0.0", Summary: "Manages function libraries.",
		Sub: []Command{
			{
				Name: "DELETE", Arity: 3, Flags: Write | NoScript | Libraries, Do: functionDelete,
				Group: "scripting", Since: "7.0.0", Summary: "Deletes a library, including all its functions.", Syntax: "library-name", Complexity: "O(1)", Tips: allShardsTips,
			},
			{
				Name: "DUMP", Arity: 2, Flags: ReadOnly | NoScript | Libraries, Do: functionDump,
				Group: "scripting", Since: "7.0.0", Summary: "Serializes all libraries in Redis's format, for FUNCTION RESTORE.", Complexity: "O(N)",
			},
			{
				Name: "FLUSH", Arity: -2, Flags: Write | NoScript | Libraries, Do: functionFlush,
				Group: "scripting", Since: "7.0.0", Summary: "Deletes all libraries and their functions.",
				Syntax: "[async{ASYNC|SYNC}]", Complexity: "O(N)", Tips: allShardsTips,
			},
			{
				Name: "LIST", Arity: -2, Flags: ReadOnly | NoScript | Libraries, Do: functionList,
				Group: "scripting", Since: "7.0.0", Summary: "Lists the libraries and their functions.",
				Syntax: "[LIBRARYNAME library-name-pattern:string] [WITHCODE]", Complexity: "O(N)", Tips: []string{"nondeterministic_output_order"},
			},
			{
				Name: "LOAD", Arity: -3, Flags: Write | DenyOOM | NoScript | Libraries, Do: functionLoad,
				Group: "scripting", Since: "7.0.0", Summary: "Loads a library from Lua source code.", Syntax: "[REPLACE] function-code", Complexity: "O(1)", Tips: allShardsTips,
			},
			{
				Name: "RESTORE", Arity: -3, Flags: Write | DenyOOM | NoScript | Libraries, Do: functionRestore,
				Group: "scripting", Since: "7.0.0", Summary: "Loads the libraries in a FUNCTION DUMP payload.",
				Syntax: "serialized-value [policy{FLUSH|APPEND|REPLACE}]", Complexity: "O(N)", Tips: allShardsTips,
			},
		},
	},
	{
		Name: "FCALL", Arity: -3, Flags: Write | scriptFlags, Grows: GrowsByScript, Keys: scriptKeys, Do: scriptHandler(fcall).plain, Traits: takesFunction,
		Group: "scripting", Since: "7.0.0", Summary: "Calls a function of a loaded library.",
		Syntax: "function numkeys [key...] [arg...]", Complexity: "depends on the function",
	},
	{
		Name: "FCALL_RO", Arity: -3, Flags: ReadOnly | scriptFlags, Keys: scriptKeysRead, Do: scriptHandler(fcallReadOnly).plain, Traits: takesFunction,
		Group: "scripting", Since: "7.0.0", Summary: "Calls a read-only function of a loaded library.",
		Syntax: "function numkeys [key...] [arg...]", Complexity: "depends on the function",
	},
}

// allShardsTips are the command tips of a command that must succeed on every shard.
var allShardsTips = []string{"request_policy:all_shards", "response_policy:all_succeeded"}

func fcall(tx *keyspace.Tx, args [][]byte, o scriptContext, w reply.Writer) {
	callFunction(tx, args, o, false, w)
}

func fcallReadOnly(tx *keyspace.Tx, args [][]byte, o scriptContext, w reply.Writer) {
	callFunction(tx, args, o, true, w)
}

// ByFunction reports whether the command is FCALL or FCALL_RO.
func (c *Command) ByFunction() bool { return c.Has(takesFunction) }

// FunctionReads reports whether the named function exists and has the no-writes flag.
func FunctionReads(x *keyspace.Libraries, name []byte) bool {
	_, f := x.Function(name)
	return f != nil && script.Flags(f.Flags)&script.NoWrites != 0
}

// FunctionLibrary returns the compiled library that has the named function, or nil.
func FunctionLibrary(x *keyspace.Libraries, name []byte) *script.Program {
	library, f := x.Function(name)
	if f == nil {
		return nil
	}
	return script.LibraryOf(library.Source)
}

// callFunction implements FCALL and, if readOnly is set, FCALL_RO. A replica that discards the reply skips a function
// with the no-writes flag.
func callFunction(tx *keyspace.Tx, args [][]byte, o scriptContext, readOnly bool, w reply.Writer) {
	library, f := tx.Libraries().Function(args[1])
	if f == nil {
		w.Error("ERR Function not found")
		return
	}
	beginAdmission(tx)
	flags := script.Flags(f.Flags)
	keys, rest, errMsg := scriptArgs(args)
	switch errMsg {
	case "":
		errMsg = o.checkFlags(flags, readOnly, tx.DB())
	case reply.NotInteger:
		errMsg = "ERR Bad number of keys provided"
	}
	if errMsg != "" {
		w.Error(errMsg)
		return
	}
	if flags&script.NoWrites != 0 && tx.Mode() == keyspace.Writing {
		if w == reply.Discard {
			return
		}
		tx.Again(keyspace.Riding, tx.DB())
	}
	in := scriptInput{isFunction: true, name: f.Name, db: tx.DB(), keys: keys, args: rest}
	if !mayRunScript(tx, &in, w) {
		return
	}
	r := newScriptRunner(tx, o, flags, readOnly, w)
	r.isFunction, r.name = true, f.Name
	if len(keys) > 0 {
		r.slot = int(keyspace.Slot(keys[0]))
	}
	proto := script.LibraryOf(library.Source).Proto
	traceScript(tx, proto, rest)
	err := r.state.RunFunction(proto, f.Name, keys, rest, r.selectLimits(), w)
	r.requireLogAfterChance(nil, rest, err)
	if r.finish(err) {
		r.replyStopped(err, &in)
	}
}

func functionLoad(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	code := args[len(args)-1]
	for _, option := range args[2 : len(args)-1] {
		if !isWord(option, "REPLACE") {
			w.Error("ERR Unknown option given: " + cString(option))
			return
		}
	}
	l := libraryLoader{tx: tx, libraries: tx.Libraries(), replace: len(args) > 3, w: w, budget: loadBudget}
	name, errMsg := l.load(code)
	if errMsg != "" {
		w.Error(errMsg)
		return
	}
	tx.SetLibraries(l.libraries)
	w.BulkString(name)
}

// cString returns arg up to its first NUL byte.
func cString(arg []byte) string {
	arg, _, _ = bytes.Cut(arg, []byte{0})
	return string(arg)
}

func functionDelete(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	name := string(args[2])
	if tx.Libraries().Find(name) == nil {
		w.Error("ERR Library not found")
		return
	}
	tx.SetLibraries(tx.Libraries().Without(name))
	w.Simple(reply.OK)
}

func functionFlush(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	switch {
	case len(args) > 3:
		w.Error(subcommandError("FUNCTION", args[1]))
	case len(args) == 3 && !isWord(args[2], "SYNC") && !isWord(args[2], "ASYNC"):
		w.Error("ERR FUNCTION FLUSH only supports SYNC|ASYNC option")
	default:
		tx.SetLibraries(nil)
		w.Simple(reply.OK)
	}
}
