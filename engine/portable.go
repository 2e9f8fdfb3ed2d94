package engine

import (
	"bytes"
	"slices"
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/command"
)

// Exact reports whether a command returned by Portable has the same effect on another server. SPOP does not: it picks members by
// the entry's seed and the set's order, which is not logged, so another server removes as many members, but different ones.
func Exact(args [][]byte) bool { return !bytes.EqualFold(args[0], []byte("SPOP")) }

// NeedsNewer reports whether a command returned by Portable has no effect on Redis 7.0. This applies to conditions on a digest,
// INCREX BYFLOAT with bounds, deadlines of hash fields, and RESTORE of a payload in the format of Redis 7.4.
func NeedsNewer(args [][]byte) bool {
	return len(args) > 1 && string(args[0]) == "EVAL" && string(args[1]) == command.OnlyNewer
}

// PortableCommand is a command that can be sent to a Redis server.
type PortableCommand struct {
	DB   int // the database to select first, or -1 for any
	Args [][]byte
}

// Portable translates a logged command into commands for Redis. A transaction becomes MULTI, its writes and EXEC, or nothing if
// it had no effect. A command that could block on another server, such as an importer's BLPOP, is also wrapped in a transaction.
// clock and term are the entry's, and now is the time at which it was applied: the highest clock of any entry so far.
func Portable(db int, args [][]byte, clock, now int64, term uint64) []PortableCommand {
	return Header{Clock: clock}.Portable(db, args, now, term)
}

// Portable is like the function Portable for a command of the entry with this header, whose shard's clock may have an offset.
func (h Header) Portable(db int, args [][]byte, now int64, term uint64) (out []PortableCommand) {
	if !command.FillHolds(args, term) {
		return nil
	}
	if string(bytes.ToUpper(args[0])) != command.Exec().Name {
		for _, a := range portable(args, h.Clock, now) {
			if mayBlock(a) {
				out = append(out, multiCommand, PortableCommand{db, a}, execCommand)
				continue
			}
			out = append(out, PortableCommand{db, a})
		}
		return out
	}
	g, _, _, err := command.OpenExec(args)
	if err != nil || g.Term != 0 && g.Term != term || g.Deadline != 0 && now-h.Offset > g.Deadline {
		return nil
	}
	out = append(out, multiCommand)
	err = command.EachNested(args, func(c command.Nested) error {
		if c.Descriptor != nil && c.Descriptor.Flags&command.Write != 0 && command.FillHolds(c.Args, term) {
			for _, a := range portable(c.Args, h.Clock, now) {
				out = append(out, PortableCommand{c.DB, a})
			}
		}
		return nil
	})
	if err != nil || len(out) == 1 {
		return nil
	}
	return append(out, execCommand)
}

// multiCommand and execCommand enclose a transaction, in which no command blocks.
var multiCommand, execCommand = PortableCommand{-1, [][]byte{[]byte("MULTI")}}, PortableCommand{-1, [][]byte{[]byte("EXEC")}}

// mayBlock reports whether Redis may block a client that sends this command.
func mayBlock(args [][]byte) bool {
	cmd := command.Lookup(args[0])
	if cmd == nil || cmd.Flags&command.Blocking == 0 || !cmd.ArityOK(len(args)) {
		return false
	}
	_, entries := command.WantsEntries(cmd, args)
	return entries || cmd.Waits(args)
}

// portable translates one logged command into commands for a Redis server that runs them at a later time. TTLs relative to the
// entry's clock become absolute, and Larder's internal commands become their Redis equivalents. It returns nothing for a command
// without an equivalent, or for commands on index definitions, which the engine cannot decode.
//
// If the commands run at their original times, they have their original effects. If they run later, a deadline between the
// entry's clock and that time hides the key from subsequent commands. A key that was then renewed, persisted or copied is lost,
// and additions to it start from an empty key. Avoiding this would require the state as well as the log: whether EXPIRE GT or SET
// KEEPTTL changes a deadline depends on the state, and the log starts after a checkpoint. For the same reason SPOP is passed on
// unchanged, and another server removes as many members, chosen again at random. An importer's command may also refer to a key
// that had expired by the entry's clock, which another server does not find.
func portable(args [][]byte, clock, now int64) [][][]byte {
	cmd := command.Lookup(args[0])
	if cmd != nil && cmd.RefusedAsLogged(args) {
		return nil
	}
	if out, lacks := command.ForRedis7(args, clock); lacks {
		return out
	}
	name := string(bytes.ToUpper(args[0]))
	switch name {
	case "LARDER.EXPIRE":
		return [][][]byte{command.ExpireForRedis7(args, now)}
	case "LARDER.EVICT":
		return portableEviction(args)
	case "LARDER.POPULATE":
		return [][][]byte{append([][]byte{[]byte("DEBUG"), []byte("POPULATE")}, args[1:]...)}
	case "EXPIRE", "PEXPIRE":
		return [][][]byte{absolute(args, 2, "PEXPIREAT", clock, unitMillis(name == "PEXPIRE"))}
	case "SEXPIRE", "SPEXPIRE":
		return [][][]byte{absolute(args, 2, "SPEXPIREAT", clock, unitMillis(name == "SPEXPIRE"))}
	case "HIMPORT": // HIMPORT PAIRS does not exist in Redis
		if len(args) > 4 {
			return [][][]byte{{[]byte("DEL"), args[2]}, append([][]byte{[]byte("HSET")}, args[2:]...)}
		}
	case "SETEX", "PSETEX":
		if len(args) == 4 {
			return [][][]byte{absolute([][]byte{[]byte("SET"), args[1], args[3], []byte("PXAT"), args[2]}, 4, "SET", clock, unitMillis(name == "PSETEX"))}
		}
	case "SET", "GETEX", "SADDEX":
		return [][][]byte{absoluteOption(args, clock)}
	case "XADD":
		return [][][]byte{timestampedXAdd(args, clock)}
	case "LARDER.RESTORE", "LARDER.RESTORE-ASKING":
		return [][][]byte{command.RestoreForRedis7(absoluteRestore(append([][]byte{[]byte("RESTORE")}, args[1:]...), clock))}
	case "RESTORE", "RESTORE-ASKING":
		return [][][]byte{absoluteRestore(append([][]byte{[]byte("RESTORE")}, args[1:]...), clock)}
	}
	switch {
	case cmd == nil:
	case cmd.Beyond():
		args = command.Unlogged(args)
	case cmd.Internal():
		return nil
	}
	return [][][]byte{args}
}

// portableEviction translates an eviction into DEL. If the eviction applies only to keys with a TTL, each key instead gets a
// PEXPIREAT in the past, with XX.
func portableEviction(args [][]byte) (out [][][]byte) {
	if len(args) < 3 {
		return nil
	}
	if !command.EvictsTimed(args) {
		return [][][]byte{append([][]byte{[]byte("DEL")}, args[2:]...)}
	}
	for _, key := range args[2:] {
		out = append(out, [][]byte{[]byte("PEXPIREAT"), key, []byte("1"), []byte("XX")})
	}
	return out
}

// unitMillis returns the length of a command's time unit in milliseconds: 1 if millis is set, otherwise 1000.
func unitMillis(millis bool) int64 {
	if millis {
		return 1
	}
	return 1000
}

// absolute returns a copy of args with the given command name, in which the relative time args[at] is replaced by Unix
// milliseconds. If that argument is missing or not an integer, it returns args: the command failed, and will fail again.
func absolute(args [][]byte, at int, name string, clock, unit int64) [][]byte {
	if len(args) <= at {
		return args
	}
	n, err := strconv.ParseInt(string(args[at]), 10, 64)
	if err != nil {
		return args
	}
	out := append([][]byte{}, args...)
	out[0] = []byte(name)
	out[at] = strconv.AppendInt(nil, n*unit+clock, 10)
	return out
}

// absoluteOption turns EX and PX into PXAT.
func absoluteOption(args [][]byte, clock int64) [][]byte {
	from := 3
	if !bytes.EqualFold(args[0], []byte("SET")) {
		from = 2
	}
	for i := from; i+1 < len(args) && !bytes.EqualFold(args[i], []byte("MEMBERS")); i++ {
		seconds := bytes.EqualFold(args[i], []byte("EX"))
		if !seconds && !bytes.EqualFold(args[i], []byte("PX")) {
			continue
		}
		out := absolute(args, i+1, string(args[0]), clock, unitMillis(!seconds))
		out[i] = []byte("PXAT")
		return out
	}
	return args
}

// absoluteRestore converts the relative TTL of a RESTORE into a deadline, and adds ABSTTL.
func absoluteRestore(args [][]byte, clock int64) [][]byte {
	for _, a := range args[min(len(args), 4):] {
		if bytes.EqualFold(a, []byte("ABSTTL")) {
			return args
		}
	}
	if len(args) < 4 || string(args[2]) == "0" {
		return args
	}
	return append(absolute(args, 2, string(args[0]), clock, 1), []byte("ABSTTL"))
}

// timestampedXAdd replaces the ID "*" of an XADD with "<clock>-*", so that the stream entry keeps its original timestamp.
func timestampedXAdd(args [][]byte, clock int64) [][]byte {
	at := 2
options:
	for ; at < len(args); at++ {
		switch strings.ToUpper(string(args[at])) {
		case "NOMKSTREAM", "KEEPREF", "DELREF", "ACKED":
		case "LIMIT":
			at++
		case "MAXLEN", "MINID":
			if at++; at < len(args) && (string(args[at]) == "=" || string(args[at]) == "~") {
				at++
			}
		default:
			break options
		}
	}
	if at >= len(args) || string(args[at]) != "*" {
		return args
	}
	args = slices.Clone(args)
	args[at] = append(strconv.AppendInt(nil, clock, 10), "-*"...)
	return args
}
