package command

import (
	"bytes"
	"slices"
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/engine/value"
)

// ScriptOptions are facts about the node that puts a script into the log: Apply may not look at configuration or memory. A script is
// logged as LARDER.EVAL and the like, which have them as their first argument, in decimal. The script of a user with limited rights is
// logged as LARDER.LIMITED.EVAL and the like, whose second argument says what the user may do. A plain EVAL in the log is from a
// release that left out the options where there were none.
//
// The bits from generationAt on say which commands the script sees (scripts_seen.go).
type ScriptOptions uint32

const (
	// InCluster: slots decide which shard has a key, and there is one database.
	InCluster ScriptOptions = 1 << iota
	// NoRoom: commands that add data are refused, but for those after the script's first change.
	NoRoom
	// NoSaving: likewise, all that would change something.
	NoSaving
	// Keeps: the state keeps the script, so that later entries may name it by its hash.
	Keeps
	// ByHash: the hash of a script that the state has is in the source's place.
	ByHash
	// NoDisk accompanies NoRoom if the cause is maxdisk. It changes only the text of the error.
	NoDisk
)

// OutOfDisk answers commands that add data when maxdisk is reached. It has the code of OutOfMemory, which clients know.
const OutOfDisk = "OOM command not allowed when used disk space > 'maxdisk'. Delete keys, raise maxdisk, or set a maxmemory-policy that evicts."

// The words of redis-server for what options refuse.
const (
	OutOfMemory     = "OOM command not allowed when used memory > 'maxmemory'."
	ReadOnlyReplica = "READONLY You can't write against a read only replica."

	Misconf = "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk. Commands that may modify the data set are disabled, because this instance is configured to report errors during writes if RDB snapshotting fails (stop-writes-on-bgsave-error option). Please check the Redis logs for details about the RDB error."

	// NumbersUsedUp answers commands that add data once a shard has made some 64 billion large collections.
	NumbersUsedUp = "ERR the numbers of this shard's large collections are used up: it takes no new data; move its slots to a new shard"

	notInCluster     = "ERR Can not run script on cluster, 'no-cluster' flag is set."
	misconfForScript = "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk. Writable scripts are blocked. Use 'no-writes' flag for read only scripts."
	writesInReadOnly = "ERR Can not execute a script with write flag using *_ro command."
	noRoomForScript  = "OOM allow-oom flag is not set on the script, can not run it when used memory > 'maxmemory'"
)

// refuses says why a script with these flags may not begin, or "". One that declares none finds out at its calls.
func (o ScriptOptions) refuses(f script.Flags, readOnly bool) string {
	writes := f&script.NoWrites == 0
	switch {
	case f&script.Declared == 0:
	case f&script.NoCluster != 0 && o&InCluster != 0:
		return notInCluster
	case writes && o&NoSaving != 0:
		return misconfForScript
	case writes && readOnly:
		return writesInReadOnly
	case writes && f&script.AllowOOM == 0 && o&NoDisk != 0:
		return OutOfDisk
	case writes && f&script.AllowOOM == 0 && o&NoRoom != 0:
		return noRoomForScript
	}
	return ""
}

// scriptSetting is all that a script has to know beside its arguments.
type scriptSetting struct {
	ScriptOptions
	limits *rights.Limits // what its user may do; nil: everything
	budget script.Budget  // zero: the entry has none
}

// scriptHandler runs a script or a function.
type scriptHandler func(tx *keyspace.Tx, args [][]byte, o scriptSetting, w reply.Writer)

func (h scriptHandler) plain(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	h(tx, args, scriptSetting{}, w)
}

func (h scriptHandler) withOptions(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	h(tx, args[1:], parseSetting(tx, args[1]), w)
}

func (h scriptHandler) withLimits(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	o := parseSetting(tx, args[1])
	o.limits = rights.ReadLimits(args[2])
	h(tx, args[2:], o, w)
}

// limited is the prefix of the rows for scripts of users with limited rights. After the options, these have the user's limits.
const limited = internal + "LIMITED."

// scriptHead is how many arguments a name in the log has before those that its client has typed.
func scriptHead(name []byte) int {
	switch {
	case len(name) > len(limited) && isWord(name[:len(limited)], limited):
		return 2
	case isInternal(name):
		return 1
	}
	return 0
}

// scriptHandlers are those that may be logged with options.
var scriptHandlers = map[string]scriptHandler{"EVAL": eval, "EVAL_RO": evalReadOnly, "FCALL": fcall, "FCALL_RO": fcallReadOnly}

// scriptsWithOptions are the rows that LoggedScript leads to.
func scriptsWithOptions(rows []Command) (list []Command) {
	for _, c := range rows {
		h, ok := scriptHandlers[c.Name]
		if !ok {
			continue
		}
		for _, form := range []struct {
			prefix string
			run    Handler
		}{{internal, h.withOptions}, {limited, h.withLimits}} {
			logged, keys := c, c.Keys[0]
			head := scriptHead([]byte(form.prefix + c.Name))
			keys.Numkeys += head
			logged.Name, logged.Arity, logged.Keys, logged.Do = form.prefix+c.Name, c.Arity-head, []KeySpec{keys}, form.run
			list = append(list, logged)
		}
	}
	return list
}

// The sizes of scripts that the state keeps.
const (
	leastKept = 256
	mostKept  = 256 << 10
)

// MayKeep says whether a script is worth keeping in the state.
func MayKeep(p *script.Program) bool {
	return p.Wrong == "" && len(p.Source()) >= leastKept && len(p.Source()) <= mostKept
}

// program is the script that a command runs; nil: the state does not have it.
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

// LoggedScript is a command that runs a script as the log has it: with options, and of a script that its client names by its hash, with the
// source in its place, or as the options say. p is that script; nil: it is not known, or a function. limits is
// what its user is held to, as rights.ReadLimits reads it; empty: nothing.
func LoggedScript(row *Command, args [][]byte, p *script.Program, o ScriptOptions, limits string) (*Command, [][]byte) {
	name := row.Name
	switch {
	case !row.BySHA():
	case p == nil:
		return row, args
	case name == "EVALSHA":
		name = "EVAL"
	default:
		name = "EVAL_RO"
	}
	out := make([][]byte, 0, len(args)+2)
	options := strconv.AppendUint(nil, uint64(o|latest()), 10)
	if limits != "" {
		name = limited + name
		out = append(out, []byte(name), options, []byte(limits))
	} else {
		name = internal + name
		out = append(out, []byte(name), options)
	}
	out = append(out, args[1:]...)
	if at := len(out) - len(args) + 1; o&ByHash != 0 {
		out[at] = []byte(p.Hash)
	} else if row.BySHA() {
		out[at] = []byte(p.Source())
	}
	return Lookup([]byte(name)), out
}

// ForLog is a client's command as the log has it where no node has anything to say of it.
func ForLog(row *Command, args [][]byte) (*Command, [][]byte) {
	if row.Flags&RunsScript != 0 {
		return LoggedScript(row, args, nil, 0, "")
	}
	return row, row.Logged(args)
}

// WithSource is a command of the log with the source of its script, where it has the hash alone. find knows sources by their hashes.
func WithSource(row *Command, args [][]byte, find func(hash []byte) *script.Program) [][]byte {
	head := scriptHead(args[0])
	if row.Flags&RunsScript == 0 || head == 0 {
		return args
	}
	o, _ := value.ParseInt(args[1])
	if ScriptOptions(o)&ByHash == 0 {
		return args
	}
	p := find(args[head+1])
	if p == nil {
		return args
	}
	args = slices.Clone(args)
	args[1] = strconv.AppendInt(nil, o&^int64(ByHash)|int64(Keeps), 10)
	args[head+1] = []byte(p.Source())
	return args
}

// unloggedScript is a command that LoggedScript has given options, without them.
func unloggedScript(args [][]byte) [][]byte {
	head, name := scriptHead(args[0]), args[0][len(internal):]
	if head == 2 {
		name = args[0][len(limited):]
	}
	if o, _ := value.ParseInt(args[1]); ScriptOptions(o)&ByHash != 0 {
		name = bytes.Replace(name, []byte("EVAL"), []byte("EVALSHA"), 1)
	}
	return append([][]byte{name}, args[head+1:]...)
}

// RunsScripts says whether a command is a script, or a transaction with one.
func RunsScripts(row *Command, args [][]byte) (runs bool) {
	if row != execRow {
		return row.Flags&RunsScript != 0
	}
	_ = EachNested(args, func(c Nested) error { // execution reports the error
		runs = runs || c.Row != nil && c.Row.Flags&RunsScript != 0
		return nil
	})
	return runs
}
