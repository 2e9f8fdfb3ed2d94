package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

// scriptCommands run Lua scripts. The log contains the script, not its effects, so every replica runs it. Everything
// that a script can observe is determined by the state, the log entry and the script itself (see package script): its
// clock is the entry's and does not advance, its random numbers are seeded by the entry, and its budget is counted
// identically on every replica.
//
// Conditions that differ between nodes, such as whether the memory limit is reached, are evaluated before the script is
// logged, and stored in the entry (see ScriptOptions).
//
// A node that knows the script of an EVALSHA logs it as EVAL (see LoggedScript). To avoid logging a long source
// repeatedly, the replicated state retains it (see scripts_hashes.go).
var scriptCommands = []Command{
	{
		Name: "EVAL", Arity: -3, Flags: Write | scriptFlags, Grows: GrowsByScript, Keys: scriptKeys, Do: scriptHandler(eval).plain, Traits: takesSource,
		Group: "scripting", Since: "2.6.0", Summary: "Runs a Lua script.",
		Syntax: "script numkeys [key...] [arg...]", Complexity: "depends on the script",
	},
	{
		Name: "EVAL_RO", Arity: -3, Flags: ReadOnly | scriptFlags, Keys: scriptKeysRead, Do: scriptHandler(evalReadOnly).plain, Traits: takesSource,
		Group: "scripting", Since: "7.0.0", Summary: "Runs a read-only Lua script.",
		Syntax: "script numkeys [key...] [arg...]", Complexity: "depends on the script",
	},
	{
		Name: "EVALSHA", Arity: -3, Flags: Write | scriptFlags, Grows: GrowsByScript, Keys: withoutNotes(scriptKeys), Do: replyNoScript, Traits: takesSHA,
		Group: "scripting", Since: "2.6.0", Summary: "Runs a cached Lua script, identified by its SHA-1 digest.",
		Syntax: "sha1 numkeys [key...] [arg...]", Complexity: "depends on the script",
	},
	{
		Name: "EVALSHA_RO", Arity: -3, Flags: ReadOnly | scriptFlags, Keys: withoutNotes(scriptKeysRead), Do: replyNoScript, Traits: takesSHA,
		Group: "scripting", Since: "7.0.0", Summary: "Runs a cached read-only Lua script, identified by its SHA-1 digest.",
		Syntax: "sha1 numkeys [key...] [arg...]", Complexity: "depends on the script",
	},
}

// scriptFlags are the flags of all commands that run a script or function.
const scriptFlags = RunsScript | NoScript | Stale | SkipMonitor | NoMandatoryKeys | MovableKeys

// The declared keys of a script. A script may also use other keys, so these do not determine its footprint or slots.
var (
	scriptKeys = []KeySpec{{Numkeys: 2, Step: 1, Use: RW | Access | Update,
		Notes: "We cannot tell how the keys will be used so we assume the worst, RW and UPDATE"}}
	scriptKeysRead = []KeySpec{{Numkeys: 2, Step: 1, Use: RO | Access,
		Notes: "We cannot tell how the keys will be used so we assume the worst, RO and ACCESS"}}
)

// withoutNotes returns a copy of the first key specification without its Notes.
func withoutNotes(keys []KeySpec) []KeySpec {
	k := keys[0]
	k.Notes = ""
	return []KeySpec{k}
}

// NoSuchScript is the error of EVALSHA for an unknown hash.
const NoSuchScript = "NOSCRIPT No matching script. Please use EVAL."

// replyNoScript is the handler of EVALSHA. It runs only if the node could not resolve the hash.
func replyNoScript(_ *keyspace.Tx, _ [][]byte, w reply.Writer) { w.Error(NoSuchScript) }

// BySHA reports whether the command identifies its script by hash.
func (c *Command) BySHA() bool { return c.Has(takesSHA) }

// HasSource reports whether the command's first argument is the source of a script.
func (c *Command) HasSource() bool { return c.Has(takesSource) }

// ReadingScript returns the descriptor of the read-only variant of a script command, such as EVAL_RO for EVAL.
func ReadingScript(cmd *Command) *Command {
	if cmd.IsRead() {
		return cmd
	}
	return Lookup([]byte(cmd.Name + "_RO"))
}

func eval(tx *keyspace.Tx, args [][]byte, o scriptContext, w reply.Writer) {
	runScript(tx, args, o, false, w)
}

func evalReadOnly(tx *keyspace.Tx, args [][]byte, o scriptContext, w reply.Writer) {
	runScript(tx, args, o, true, w)
}

// runScript implements EVAL and, if readOnly is set, EVAL_RO.
func runScript(tx *keyspace.Tx, args [][]byte, o scriptContext, readOnly bool, w reply.Writer) {
	beginAdmission(tx)
	keys, rest, errMsg := scriptArgs(args)
	if errMsg != "" {
		w.Error(errMsg)
		return
	}
	p := o.program(tx, args[1])
	switch {
	case p == nil:
		errMsg = NoSuchScript
	case p.Wrong != "":
		errMsg = p.Wrong
	default:
		errMsg = o.checkFlags(p.Flags, readOnly, tx.DB())
	}
	if errMsg != "" {
		w.Error(errMsg)
		return
	}
	in := scriptInput{name: p.Hash, db: tx.DB(), keys: keys, args: rest}
	if !mayRunScript(tx, &in, w) {
		return
	}
	r := newScriptRunner(tx, o, p.Flags, readOnly, w)
	r.name = p.Hash
	if len(keys) > 0 {
		r.slot = int(keyspace.Slot(keys[0]))
	}
	traceScript(tx, p.Proto, rest)
	err := r.state.Run(p.Proto, p.Hash, keys, rest, r.selectLimits(), w)
	if wrote := r.wrote || r.published; r.mode == keyspace.Writing && wrote || tx.WouldChange() {
		p.MarkWritten()
	}
	r.requireLogAfterChance(p, rest, err)
	if r.finish(err) {
		r.replyStopped(err, &in)
	}
}

// stepsPerCommand is the approximate number of script steps that take as long as a SET.
const stepsPerCommand = 50

// scriptArgs splits the arguments after the script into KEYS and ARGV, according to numkeys.
func scriptArgs(args [][]byte) (keys, rest [][]byte, errMsg string) {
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
