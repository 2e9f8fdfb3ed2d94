package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

// The commands that run scripts. The log has the script and not its effects, so every replica runs it: what a script can observe
// follows from the state, the entry and the script alone (package script). It sees the entry's clock, which stands still
// meanwhile, draws its random numbers from the entry, and stops at a budget that is counted the same way everywhere.
//
// Facts that differ between nodes, such as whether there is room for more data, are read before a script goes to the log, and are part
// of its entry (ScriptOptions).
//
// EVALSHA is never in the log with a script that its node knows: the node writes EVAL in its place (LoggedScript). So the source is in the
// log, but long ones not each time: the state keeps them (keyspace/scripts.go).
var scriptCommands = []Command{
	{
		Name: "EVAL", Arity: -3, Flags: Write | scripted, Grows: GrowsByScript, Keys: scriptKeys, Do: scriptHandler(eval).plain,
		Group: "scripting", Since: "2.6.0", Summary: "Runs a Lua script.",
		Syntax: "script numkeys [key...] [arg...]", Complexity: "depends on the script",
	},
	{
		Name: "EVAL_RO", Arity: -3, Flags: ReadOnly | scripted, Keys: scriptKeysRead, Do: scriptHandler(evalReadOnly).plain,
		Group: "scripting", Since: "7.0.0", Summary: "Runs a Lua script that changes nothing.",
		Syntax: "script numkeys [key...] [arg...]", Complexity: "depends on the script",
	},
	{
		Name: "EVALSHA", Arity: -3, Flags: Write | scripted, Grows: GrowsByScript, Keys: withoutNotes(scriptKeys), Do: noScript,
		Group: "scripting", Since: "2.6.0", Summary: "Runs a Lua script that the server has seen, by its SHA-1 hash.",
		Syntax: "sha1 numkeys [key...] [arg...]", Complexity: "depends on the script",
	},
	{
		Name: "EVALSHA_RO", Arity: -3, Flags: ReadOnly | scripted, Keys: withoutNotes(scriptKeysRead), Do: noScript,
		Group: "scripting", Since: "7.0.0", Summary: "Runs a Lua script that changes nothing, by its SHA-1 hash.",
		Syntax: "sha1 numkeys [key...] [arg...]", Complexity: "depends on the script",
	},
}

// scripted is what all of them have in common.
const scripted = RunsScript | NoScript | Stale | SkipMonitor | NoMandatoryKeys | MovableKeys

// A script may use other keys as well: footprints and slots are not gone by these alone.
var (
	scriptKeys = []KeySpec{{Numkeys: 2, Step: 1, Use: RW | Access | Update,
		Notes: "We cannot tell how the keys will be used so we assume the worst, RW and UPDATE"}}
	scriptKeysRead = []KeySpec{{Numkeys: 2, Step: 1, Use: RO | Access,
		Notes: "We cannot tell how the keys will be used so we assume the worst, RO and ACCESS"}}
)

func withoutNotes(keys []KeySpec) []KeySpec {
	k := keys[0]
	k.Notes = ""
	return []KeySpec{k}
}

// NoSuchScript answers EVALSHA with a hash that nobody knows.
const NoSuchScript = "NOSCRIPT No matching script. Please use EVAL."

func noScript(_ *keyspace.Tx, _ [][]byte, w reply.Writer) { w.Error(NoSuchScript) }

// BySHA says whether a command names its script by its hash.
func (c *Command) BySHA() bool { return c.Name == "EVALSHA" || c.Name == "EVALSHA_RO" }

// HasSource says whether a command has the source of its script as its first argument.
func (c *Command) HasSource() bool { return c.Name == "EVAL" || c.Name == "EVAL_RO" }

// ReadingScript is the row of the same command for scripts that change nothing.
func ReadingScript(row *Command) *Command {
	if row.IsRead() {
		return row
	}
	return Lookup([]byte(row.Name + "_RO"))
}

func eval(tx *keyspace.Tx, args [][]byte, o scriptSetting, w reply.Writer) {
	runScript(tx, args, o, false, w)
}

func evalReadOnly(tx *keyspace.Tx, args [][]byte, o scriptSetting, w reply.Writer) {
	runScript(tx, args, o, true, w)
}

func runScript(tx *keyspace.Tx, args [][]byte, o scriptSetting, readOnly bool, w reply.Writer) {
	keys, rest, wrong := scriptArgs(args)
	if wrong != "" {
		w.Error(wrong)
		return
	}
	p := o.program(tx, args[1])
	switch {
	case p == nil:
		wrong = NoSuchScript
	case p.Wrong != "":
		wrong = p.Wrong
	default:
		wrong = o.refuses(p.Flags, readOnly)
	}
	if wrong != "" {
		w.Error(wrong)
		return
	}
	r := newRunner(tx, o, p.Flags, readOnly, w)
	if len(keys) > 0 {
		r.slot = int(keyspace.Slot(keys[0]))
	}
	err := r.state.Run(p.Proto, p.Hash, keys, rest, r.limitsOf(), w)
	if r.mode == keyspace.Writing && r.hasClient {
		p.Ran(r.wrote || r.published)
	}
	if r.end(err) {
		w.Error(r.stoppedError(err, p.Hash))
	}
}

// stepsPerCommand is about how many steps take as long as a SET.
const stepsPerCommand = 50

// scriptArgs divides what follows the script into KEYS and ARGV.
func scriptArgs(args [][]byte) (keys, rest [][]byte, wrong string) {
	n, ok := value.ParseInt(args[2])
	switch {
	case !ok:
		return nil, nil, reply.NotInteger
	case n > int64(len(args)-3):
		return nil, nil, "ERR Number of keys can't be greater than number of args"
	case n < 0:
		return nil, nil, "ERR Number of keys can't be negative"
	}
	return args[3 : 3+n], args[3+n:], ""
}
