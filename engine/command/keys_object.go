package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// objectCommands report how a value is stored and used.
var objectCommands = []Command{
	{
		Name: "MEMORY", Arity: -2, blind: always,
		Group: "server", Since: "4.0.0", Summary: "Reports memory usage.",
		Sub: []Command{
			{
				Name: "USAGE", Arity: -3, Flags: ReadOnly, Keys: subcommandKey(RO), Do: memoryUsage, Traits: InspectsKey, blind: always,
				Group: "server", Since: "4.0.0", Summary: "Returns the memory usage of a key and its value in bytes.",
				Syntax: "key [SAMPLES count]", Complexity: "O(N)",
			},
		},
	},
	{
		Name: "OBJECT", Arity: -2,
		Group: "generic", Since: "2.2.3", Summary: "Inspects the internals of a key.",
		Sub: []Command{
			{
				Name: "ENCODING", Arity: 3, Flags: ReadOnly, Keys: subcommandKey(RO), Do: objectEncoding, Traits: InspectsKey,
				Group: "generic", Since: "2.2.3", Summary: "Returns the name of the encoding of a key's value.",
				Syntax: "key", Complexity: "O(1)",
				Tips: []string{"nondeterministic_output"},
			},
			{
				Name: "FREQ", Arity: 3, Flags: ReadOnly, Keys: subcommandKey(RO), Do: objectFreq, Traits: InspectsKey | dependsOnNode,
				Group: "generic", Since: "4.0.0", Summary: "Returns the logarithmic access frequency counter of a key.",
				Syntax: "key", Complexity: "O(1)",
				Tips: []string{"nondeterministic_output"},
			},
			{
				Name: "HELP", Arity: 2, Flags: Loading | Stale, Do: objectHelp,
				Group: "generic", Since: "6.2.0", Summary: "Lists the subcommands.",
				Complexity: "O(1)",
			},
			{
				Name: "IDLETIME", Arity: 3, Flags: ReadOnly, Keys: subcommandKey(RO), Do: objectIdleTime, Traits: InspectsKey | dependsOnNode,
				Group: "generic", Since: "2.2.3", Summary: "Returns the number of seconds since a key was last accessed.",
				Syntax: "key", Complexity: "O(1)",
				Tips: []string{"nondeterministic_output"},
			},
			{
				Name: "REFCOUNT", Arity: 3, Flags: ReadOnly, Keys: subcommandKey(RO), Do: objectRefCount, Traits: InspectsKey,
				Group: "generic", Since: "2.2.3", Summary: "Returns the reference count of a key's value, which is always 1.",
				Syntax: "key", Complexity: "O(1)",
				Tips: []string{"nondeterministic_output"},
			},
		},
	},
}

// subcommandKey returns the specification of a single key that follows a subcommand name.
func subcommandKey(use KeyUse) []KeySpec {
	return []KeySpec{{First: 2, Last: 2, Step: 1, Use: use}}
}

func memoryUsage(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	for i := 3; i < len(args); i += 2 {
		if i+1 == len(args) || !isWord(args[i], "SAMPLES") {
			w.Error(reply.Syntax)
			return
		}
		samples, ok := intArg(w, args[i+1]) // validated but unused: the exact size is known
		if !ok {
			return
		}
		if samples < 0 {
			w.Error(reply.Syntax)
			return
		}
	}
	tx.TellMisses(false) // introspection does not count as a key miss
	bytes, ok := tx.MemoryUsage(tx.DB(), args[2])
	if !ok {
		w.Null()
		return
	}
	w.Int(bytes)
}

func objectRefCount(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	tx.TellMisses(false)
	if _, ok := tx.Peek(tx.DB(), args[2]); !ok {
		w.Null()
		return
	}
	w.Int(1) // values are never shared
}

func objectIdleTime(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	idle, _, ok := tx.Recency(tx.DB(), args[2])
	switch {
	case !ok:
		w.Null()
	case tx.LFUPolicy():
		w.Error("ERR An LFU maxmemory policy is selected, idle time not tracked. " + policySwitchNote)
	default:
		w.Int(idle / 1000)
	}
}

func objectFreq(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	_, freq, ok := tx.Recency(tx.DB(), args[2])
	switch {
	case !ok:
		w.Null()
	case !tx.LFUPolicy():
		w.Error("ERR An LFU maxmemory policy is not selected, access frequency not tracked. " + policySwitchNote)
	default:
		w.Int(int64(freq))
	}
}

const policySwitchNote = "Please note that when switching between policies at runtime LRU and LFU data will take some time to adjust."

// objectHelpLines is the reply of OBJECT HELP.
var objectHelpLines = []string{
	"OBJECT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
	"ENCODING <key>",
	"    Return the kind of internal representation used in order to store the value",
	"    associated with a <key>.",
	"FREQ <key>",
	"    Return the access frequency index of the <key>. The returned integer is",
	"    proportional to the logarithm of the recent access frequency of the key.",
	"IDLETIME <key>",
	"    Return the idle time of the <key>, that is the approximated number of",
	"    seconds elapsed since the last access to the key.",
	"REFCOUNT <key>",
	"    Return the number of references of the value associated with the specified",
	"    <key>.",
	"HELP",
	"    Prints this help.",
}

func objectHelp(_ *keyspace.Tx, _ [][]byte, w reply.Writer) {
	w.Array(len(objectHelpLines))
	for _, line := range objectHelpLines {
		w.Simple(line)
	}
}
