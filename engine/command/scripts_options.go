package command

import (
	"bytes"
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/engine/value"
)

// ScriptOptions carry the state of the node that logs a script, because Apply must not read the configuration or memory
// usage. A script is logged in one of these forms, and likewise for EVAL_RO, FCALL and FCALL_RO:
//
//	LARDER.EVAL options script ...
//	LARDER.LIMITED.EVAL options permissions script ...
//
// options is in decimal, and may be followed by a colon and an Audience. The second form is for a user with restricted permissions. A plain EVAL in the log comes from
// a release that omitted the options if none were set.
//
// The bits from generationShift upward hold the script's command generation (scripts_generations.go), and those
// from allowanceShift its allowance (scripts_yield.go).
type ScriptOptions uint32

const (
	// InCluster is set in cluster mode, where slots determine a key's shard and there is one database.
	InCluster ScriptOptions = 1 << iota
	// NoRoom rejects commands that add data, unless the script has already written.
	NoRoom
	// NoSaving rejects all writes, unless the script has already written.
	NoSaving
	// Keeps stores the script in the replicated state, so that later entries can refer to it by hash.
	Keeps
	// ByHash means that the source argument is the hash of a script in the replicated state.
	ByHash
	// NoDisk accompanies NoRoom if the cause is maxdisk. It changes only the text of the error.
	NoDisk
	// NoDatabaseRoom accompanies NoRoom if the cause is the limit of the database in which the script starts. Commands
	// in other databases are then not rejected.
	NoDatabaseRoom
	// MayDrain accompanies NoDisk or NoDatabaseRoom while the data has not grown too far beyond the limit. The script's
	// first write may then be one that a worker needs to empty a queue (refusals.go).
	MayDrain
)

// SeveralShards means that the node serves other shards too, whose keys a command on the whole keyspace would miss. Its
// bit lies above the allowance.
const SeveralShards ScriptOptions = 1 << 30

// FinishesWrites raises the budget of a script to writerSteps at its first write.
const FinishesWrites ScriptOptions = 1 << 31

// FinishesWritesLevel is the feature level from which replicas understand FinishesWrites.
const FinishesWritesLevel = 12

// ScriptNodeStateLevel is the feature level from which replicas understand SeveralShards and an Audience.
const ScriptNodeStateLevel = 6

// optionDigits returns the options argument of a logged script without its Audience.
func optionDigits(arg []byte) []byte {
	digits, _, _ := bytes.Cut(arg, []byte(":"))
	return digits
}

// loggedOptions returns the number in the options argument of a logged script.
func loggedOptions(arg []byte) int64 {
	n, _ := value.ParseInt(optionDigits(arg))
	return n
}

// withLoggedOptions returns a copy of a logged script with another number in its options argument.
func withLoggedOptions(args [][]byte, n int64) [][]byte {
	audience := args[1][len(optionDigits(args[1])):]
	out, options := newLoggedArgs(n)
	out = append(out, args...)
	out[1] = append(options, audience...)
	return out
}

// newLoggedArgs returns an empty slice for the arguments of a logged script, and the digits of its options. A short call takes
// one allocation for both.
func newLoggedArgs(options int64) (args [][]byte, digits []byte) {
	b := new(struct {
		args   [8][]byte
		digits [32]byte
	})
	return b.args[:0], strconv.AppendInt(b.digits[:0], options, 10)
}

// DatabaseFull returns the error for commands that add data to a database that has reached its limit.
func DatabaseFull(db int) string {
	return "OOM command not allowed when the size of database " + strconv.Itoa(db) +
		" > 'maxbytes'. Delete keys, or raise the limit or set a policy that evicts with DB.CONFIG."
}

// OutOfDisk is the error for commands that add data when maxdisk is reached. It has the same code as OutOfMemory, which
// clients recognize.
const OutOfDisk = "OOM command not allowed when used disk space > 'maxdisk'. Delete keys, raise maxdisk, or set a maxmemory-policy that evicts."

// Errors for writes that the node's state prevents. Except for NumbersUsedUp, the texts are Redis's.
const (
	OutOfMemory     = "OOM command not allowed when used memory > 'maxmemory'."
	ReadOnlyReplica = "READONLY You can't write against a read only replica."

	Misconf = "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk. Commands that may modify the data set are disabled, because this instance is configured to report errors during writes if RDB snapshotting fails (stop-writes-on-bgsave-error option). Please check the Redis logs for details about the RDB error."

	// NumbersUsedUp is the error for commands that add data after a shard has created about 64 billion large
	// collections.
	NumbersUsedUp = "ERR the numbers of this shard's large collections are used up: it takes no new data; move its slots to a new shard"

	errScriptNoCluster = "ERR Can not run script on cluster, 'no-cluster' flag is set."
	errScriptMisconf   = "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk. Writable scripts are blocked. Use 'no-writes' flag for read only scripts."
	errScriptWriteFlag = "ERR Can not execute a script with write flag using *_ro command."
	errScriptOOM       = "OOM allow-oom flag is not set on the script, can not run it when used memory > 'maxmemory'"
)

// checkFlags returns the error that prevents a script with flags f from starting in db, or "". A script that declares no
// flags is checked at each call instead.
func (o ScriptOptions) checkFlags(f script.Flags, readOnly bool, db int) string {
	writes := f&script.NoWrites == 0
	switch {
	case f&script.Declared == 0:
	case f&script.NoCluster != 0 && o&InCluster != 0:
		return errScriptNoCluster
	case writes && o&NoSaving != 0:
		return errScriptMisconf
	case writes && readOnly:
		return errScriptWriteFlag
	case o&MayDrain != 0: // the first write decides, as in a script without flags
	case writes && f&script.AllowOOM == 0 && o&NoDatabaseRoom != 0:
		return DatabaseFull(db)
	case writes && f&script.AllowOOM == 0 && o&NoDisk != 0:
		return OutOfDisk
	case writes && f&script.AllowOOM == 0 && o&NoRoom != 0:
		return errScriptOOM
	}
	return ""
}

// scriptContext holds the inputs of a script other than its arguments.
type scriptContext struct {
	ScriptOptions
	limits *rights.Limits // the user's ACL permissions; nil means unrestricted
	budget script.Budget  // zero if the entry has none

	allowance  int // steps before the script yields; 0 for no limit
	audience   Audience
	extraSteps int // are added to the budget at the first write
}

// scriptHandler runs a script or a function. Its methods adapt it to a Handler for each logged form.
type scriptHandler func(tx *keyspace.Tx, args [][]byte, o scriptContext, w reply.Writer)

// plain handles a command without options, such as EVAL.
func (h scriptHandler) plain(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	h(tx, args, scriptContext{}, w)
}

// withOptions handles a command with options, such as LARDER.EVAL.
func (h scriptHandler) withOptions(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	h(tx, args[1:], parseScriptContext(tx, args[1]), w)
}

// withLimits handles a command with options and permissions, such as LARDER.LIMITED.EVAL.
func (h scriptHandler) withLimits(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	o := parseScriptContext(tx, args[1])
	if o.limits = loggedLimits(tx, args[2]); o.limits == nil {
		w.Error(errLimitsEvicted)
		return
	}
	h(tx, args[2:], o, w)
}

// limitedPrefix starts the logged name of a script whose user has restricted permissions.
const limitedPrefix = internalPrefix + "LIMITED."

// extraScriptArgs returns the number of arguments that LoggedScript inserts before the client's arguments, given the
// logged name.
func extraScriptArgs(name []byte) int {
	switch {
	case len(name) > len(limitedPrefix) && isWord(name[:len(limitedPrefix)], limitedPrefix):
		return 2
	case isInternalName(name):
		return 1
	}
	return 0
}

// scriptHandlers maps the commands that may be logged with options to their handlers.
var scriptHandlers = map[string]scriptHandler{"EVAL": eval, "EVAL_RO": evalReadOnly, "FCALL": fcall, "FCALL_RO": fcallReadOnly}

// loggedScriptCommands returns the descriptors of the commands that LoggedScript produces.
func loggedScriptCommands(commands []Command) (list []Command) {
	for _, c := range commands {
		h, ok := scriptHandlers[c.Name]
		if !ok {
			continue
		}
		for _, form := range []struct {
			prefix string
			run    Handler
		}{{internalPrefix, h.withOptions}, {limitedPrefix, h.withLimits}} {
			logged, keys := c.loggedForm(form.prefix), c.Keys[0]
			head := extraScriptArgs([]byte(logged.Name))
			keys.Numkeys += head
			logged.Arity, logged.Keys, logged.Do = c.Arity-head, []KeySpec{keys}, form.run
			list = append(list, logged)
		}
	}
	return list
}

// The replicated state retains only scripts whose source size, in bytes, is in this range.
const (
	minKeptScriptBytes = 256
	maxKeptScriptBytes = 256 << 10
)

// MayKeep reports whether a script compiled and has a size worth retaining in the replicated state.
func MayKeep(p *script.Program) bool {
	return p.Wrong == "" && len(p.Source()) >= minKeptScriptBytes && len(p.Source()) <= maxKeptScriptBytes
}

// program returns the compiled script for arg, which is its source or, with ByHash, its hash. It returns nil if the
// state has no script with that hash. With Keeps, it also stores the script in the state.
func (o ScriptOptions) program(tx *keyspace.Tx, arg []byte) *script.Program {
	if o&ByHash != 0 {
		if s := tx.KeptScript(arg); s != nil {
			return script.KeptProgram(s.Hash, s.Source)
		}
		return nil
	}
	p := script.ProgramOf(arg)
	if o&Keeps != 0 && p.Wrong == "" && tx.Mode() == keyspace.Writing {
		tx.KeepScript(p.Hash, p.Source())
	}
	return p
}

// LoggedScript converts a client's script or function call to the form in which it is logged, with options o. It
// replaces the hash of an EVALSHA with the source of p or, if o has ByHash, the source with the hash of p. p is nil for
// a function or an unknown script; an EVALSHA of an unknown script is returned unchanged. limits holds the user's
// permissions in the format of rights.ReadLimits, or is empty for an unrestricted user.
func LoggedScript(cmd *Command, args [][]byte, p *script.Program, o ScriptOptions, limits string) (*Command, [][]byte) {
	return loggedScript(cmd, args, p, o, limits, 0)
}

// LoggedScriptWithBudget is LoggedScript followed by WithScriptBudget.
func LoggedScriptWithBudget(cmd *Command, args [][]byte, p *script.Program, o ScriptOptions, limits string, steps, memory int64) (*Command, [][]byte) {
	return loggedScript(cmd, args, p, o, limits, budgetBits(steps, memory))
}

func loggedScript(cmd *Command, args [][]byte, p *script.Program, o ScriptOptions, limits string, budget int64) (*Command, [][]byte) {
	name := cmd.Name
	switch {
	case !cmd.BySHA():
	case p == nil:
		return cmd, args
	case name == "EVALSHA":
		name = "EVAL"
	default:
		name = "EVAL_RO"
	}
	out, options := newLoggedArgs(int64(o|currentGeneration()) | budget)
	if limits != "" {
		out = append(out, []byte(limitedPrefix+name), options, []byte(limits))
	} else {
		out = append(out, []byte(internalPrefix+name), options)
	}
	out = append(out, args[1:]...)
	if at := len(out) - len(args) + 1; o&ByHash != 0 {
		out[at] = []byte(p.Hash)
	} else if cmd.BySHA() {
		out[at] = []byte(p.Source())
	}
	return Lookup(out[0]), out
}

// ForLog converts a client's command to the form in which it is logged, with no node-specific options or permissions.
func ForLog(cmd *Command, args [][]byte) (*Command, [][]byte) {
	if cmd.Flags&RunsScript != 0 {
		return LoggedScript(cmd, args, nil, 0, "")
	}
	return cmd, cmd.Logged(args)
}

// WithSource replaces the hash in a logged ByHash script with its source, which find looks up. It returns args
// unchanged for other commands, or if find returns nil.
func WithSource(cmd *Command, args [][]byte, find func(hash []byte) *script.Program) [][]byte {
	head := extraScriptArgs(args[0])
	if cmd.Flags&RunsScript == 0 || head == 0 {
		return args
	}
	o := loggedOptions(args[1])
	if ScriptOptions(o)&ByHash == 0 {
		return args
	}
	p := find(args[head+1])
	if p == nil {
		return args
	}
	args = withLoggedOptions(args, o&^int64(ByHash)|int64(Keeps))
	args[head+1] = []byte(p.Source())
	return args
}

// unloggedScript strips the prefix and the arguments that LoggedScript added. A script that was logged by hash becomes
// an EVALSHA.
func unloggedScript(args [][]byte) [][]byte {
	head, name := extraScriptArgs(args[0]), args[0][len(internalPrefix):]
	if head == 2 {
		name = args[0][len(limitedPrefix):]
	}
	if ScriptOptions(loggedOptions(args[1]))&ByHash != 0 {
		name = bytes.Replace(name, []byte("EVAL"), []byte("EVALSHA"), 1)
	}
	return append([][]byte{name}, args[head+1:]...)
}

// RunsScripts reports whether the command runs a script or function, or is a transaction that contains such a command.
func RunsScripts(cmd *Command, args [][]byte) (runs bool) {
	if cmd != execCommand {
		return cmd.Flags&RunsScript != 0
	}
	_ = EachNested(args, func(c Nested) error { // execution reports the error
		runs = runs || c.Descriptor != nil && c.Descriptor.Flags&RunsScript != 0
		return nil
	})
	return runs
}
