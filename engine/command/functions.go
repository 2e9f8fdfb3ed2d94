package command

import (
	"bytes"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/script"
)

// Functions are scripts that the shard keeps, in libraries (keyspace/libraries.go). The log has FCALL as it was typed: every replica
// finds the function in its state. The rules of scripts hold for them.
//
// A library's source is run when it is loaded, to learn what it registers, and again for each call. So a call sees the library as it was
// loaded, and not what another call has left in its variables: on a replica that has just started there would be nothing of it.
//
// FUNCTION HELP, KILL and STATS are the server's.
var functionCommands = []Command{
	{
		Name: "FUNCTION", Arity: -2, Group: "scripting", Since: "7.0.0", Summary: "Commands about libraries of functions.",
		Sub: []Command{
			{
				Name: "DELETE", Arity: 3, Flags: Write | NoScript | Libraries, Do: functionDelete,
				Group: "scripting", Since: "7.0.0", Summary: "Deletes a library.", Syntax: "library-name", Complexity: "O(1)", Tips: onAllShards,
			},
			{
				Name: "DUMP", Arity: 2, Flags: ReadOnly | NoScript | Libraries, Do: functionDump,
				Group: "scripting", Since: "7.0.0", Summary: "Returns all libraries in Redis's serialized form.", Complexity: "O(N)",
			},
			{
				Name: "FLUSH", Arity: -2, Flags: Write | NoScript | Libraries, Do: functionFlush,
				Group: "scripting", Since: "7.0.0", Summary: "Deletes all libraries.",
				Syntax: "[async{ASYNC|SYNC}]", Complexity: "O(N)", Tips: onAllShards,
			},
			{
				Name: "LIST", Arity: -2, Flags: ReadOnly | NoScript | Libraries, Do: functionList,
				Group: "scripting", Since: "7.0.0", Summary: "Tells of the libraries and their functions.",
				Syntax: "[LIBRARYNAME library-name-pattern:string] [WITHCODE]", Complexity: "O(N)", Tips: []string{"nondeterministic_output_order"},
			},
			{
				Name: "LOAD", Arity: -3, Flags: Write | DenyOOM | NoScript | Libraries, Do: functionLoad,
				Group: "scripting", Since: "7.0.0", Summary: "Adds a library.", Syntax: "[REPLACE] function-code", Complexity: "O(1)", Tips: onAllShards,
			},
			{
				Name: "RESTORE", Arity: -3, Flags: Write | DenyOOM | NoScript | Libraries, Do: functionRestore,
				Group: "scripting", Since: "7.0.0", Summary: "Adds the libraries that FUNCTION DUMP returned.",
				Syntax: "serialized-value [policy{FLUSH|APPEND|REPLACE}]", Complexity: "O(N)", Tips: onAllShards,
			},
		},
	},
	{
		Name: "FCALL", Arity: -3, Flags: Write | scripted, Grows: GrowsByScript, Keys: scriptKeys, Do: scriptHandler(fcall).plain,
		Group: "scripting", Since: "7.0.0", Summary: "Calls a function.",
		Syntax: "function numkeys [key...] [arg...]", Complexity: "depends on the function",
	},
	{
		Name: "FCALL_RO", Arity: -3, Flags: ReadOnly | scripted, Keys: scriptKeysRead, Do: scriptHandler(fcallReadOnly).plain,
		Group: "scripting", Since: "7.0.0", Summary: "Calls a function that changes nothing.",
		Syntax: "function numkeys [key...] [arg...]", Complexity: "depends on the function",
	},
}

var onAllShards = []string{"request_policy:all_shards", "response_policy:all_succeeded"}

func fcall(tx *keyspace.Tx, args [][]byte, o scriptSetting, w reply.Writer) {
	callFunction(tx, args, o, false, w)
}

func fcallReadOnly(tx *keyspace.Tx, args [][]byte, o scriptSetting, w reply.Writer) {
	callFunction(tx, args, o, true, w)
}

// ByFunction says whether a command names a function, and not a script.
func (c *Command) ByFunction() bool { return c.Name == "FCALL" || c.Name == "FCALL_RO" }

// FunctionReads says whether a function says of itself that it changes nothing.
func FunctionReads(x *keyspace.Libraries, name []byte) bool {
	_, f := x.Function(name)
	return f != nil && script.Flags(f.Flags)&script.NoWrites != 0
}

// callFunction calls a function, with readOnly only one that changes nothing. A replica without the client leaves such a call out.
func callFunction(tx *keyspace.Tx, args [][]byte, o scriptSetting, readOnly bool, w reply.Writer) {
	library, f := tx.Libraries().Function(args[1])
	if f == nil {
		w.Error("ERR Function not found")
		return
	}
	flags := script.Flags(f.Flags)
	keys, rest, wrong := scriptArgs(args)
	switch wrong {
	case "":
		wrong = o.refuses(flags, readOnly)
	case reply.NotInteger:
		wrong = "ERR Bad number of keys provided"
	}
	if wrong != "" {
		w.Error(wrong)
		return
	}
	if flags&script.NoWrites != 0 && tx.Mode() == keyspace.Writing {
		if w == reply.Discard {
			return
		}
		tx.Again(keyspace.Riding, tx.DB())
	}
	r := newRunner(tx, o, flags, readOnly, w)
	if len(keys) > 0 {
		r.slot = int(keyspace.Slot(keys[0]))
	}
	err := r.state.RunFunction(script.LibraryOf(library.Source).Proto, f.Name, keys, rest, r.limitsOf(), w)
	if r.end(err) {
		w.Error(r.stoppedError(err, f.Name))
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
	l := loader{tx: tx, all: tx.Libraries(), replace: len(args) > 3, to: w, budget: loadBudget}
	name, wrong := l.load(code)
	if wrong != "" {
		w.Error(wrong)
		return
	}
	tx.SetLibraries(l.all)
	w.BulkString(name)
}

// cString is an argument as C reads it.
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
		w.Error(wrongSubcommand("FUNCTION", args[1]))
	case len(args) == 3 && !isWord(args[2], "SYNC") && !isWord(args[2], "ASYNC"):
		w.Error("ERR FUNCTION FLUSH only supports SYNC|ASYNC option")
	default:
		tx.SetLibraries(nil)
		w.Simple(reply.OK)
	}
}
