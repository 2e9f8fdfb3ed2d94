package engine

import (
	"bytes"
	"slices"
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/command"
)

// Exact says whether a command of Portable does elsewhere what it did here. SPOP draws members by the entry's seed and the order of
// the set, which the log does not have. Elsewhere it removes as many members, but other ones.
func Exact(args [][]byte) bool { return !bytes.EqualFold(args[0], []byte("SPOP")) }

// NeedsNewer says whether a command of Portable does nothing on Redis 7.0: a condition on a digest, INCREX BYFLOAT with
// bounds, the deadline of a hash's field, or RESTORE of what Redis 7.4 has written.
func NeedsNewer(args [][]byte) bool {
	return len(args) > 1 && string(args[0]) == "EVAL" && string(args[1]) == command.OnlyNewer
}

// PortableCommand is a command for a Redis.
type PortableCommand struct {
	DB   int // that has to be selected; -1: any
	Args [][]byte
}

// Portable rewrites a logged command, and a transaction into its MULTI, its commands and EXEC. Reads of the transaction are left out,
// and all of it if it did nothing. A command that could block elsewhere, such as an importer's BLPOP, becomes a transaction too. term
// is the entry's, and now the time by which it was applied: the greatest clock of an entry so far.
func Portable(db int, args [][]byte, clock, now int64, term uint64) (out []PortableCommand) {
	if !command.FillHolds(args, term) {
		return nil
	}
	if string(bytes.ToUpper(args[0])) != command.Exec().Name {
		for _, a := range portable(args, clock, now) {
			if mayWait(a) {
				out = append(out, begins, PortableCommand{db, a}, ends)
				continue
			}
			out = append(out, PortableCommand{db, a})
		}
		return out
	}
	g, _, _, err := command.OpenExec(args)
	if err != nil || g.Term != 0 && g.Term != term || g.Deadline != 0 && now > g.Deadline {
		return nil
	}
	out = append(out, begins)
	err = command.EachNested(args, func(c command.Nested) error {
		if c.Row != nil && c.Row.Flags&command.Write != 0 && command.FillHolds(c.Args, term) {
			for _, a := range portable(c.Args, clock, now) {
				out = append(out, PortableCommand{c.DB, a})
			}
		}
		return nil
	})
	if err != nil || len(out) == 1 {
		return nil
	}
	return append(out, ends)
}

// begins and ends stand around commands between which nothing waits.
var begins, ends = PortableCommand{-1, [][]byte{[]byte("MULTI")}}, PortableCommand{-1, [][]byte{[]byte("EXEC")}}

// mayWait says whether a Redis may have a client wait that sends it this command.
func mayWait(args [][]byte) bool {
	row := command.Lookup(args[0])
	if row == nil || row.Flags&command.Blocking == 0 || !row.ArityOK(len(args)) {
		return false
	}
	_, entries := command.WantsEntries(row, args)
	return entries || row.Waits(args)
}

// portable rewrites a logged command into commands for a Redis that gets them at another time. Times to live relative
// to the entry's clock become absolute, and Larder's own commands become Redis's. A command that has no counterpart
// gives none. Neither do the commands on index definitions, because the engine cannot decode a definition.
//
// Read at the times at which they were applied, the commands do what they did. Read later, a deadline that lies between the
// entry's clock and the time of reading hides the key from the commands that followed. A key that was then renewed, kept
// (PERSIST) or copied is lost, and what was added to it begins anew. To say otherwise takes the state, not the log alone:
// whether EXPIRE GT or SET KEEPTTL change a deadline depends on it, and the log begins after a checkpoint. For the same
// reason SPOP is passed on as it is: another server removes as many members, drawn anew. An importer's command may be for a key that had
// ended by the entry's clock, too: elsewhere it finds none.
func portable(args [][]byte, clock, now int64) [][][]byte {
	row := command.Lookup(args[0])
	if row != nil && row.RefusedAsLogged(args) {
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
		return [][][]byte{absolute(args, 2, "PEXPIREAT", clock, unit(name == "PEXPIRE"))}
	case "SEXPIRE", "SPEXPIRE":
		return [][][]byte{absolute(args, 2, "SPEXPIREAT", clock, unit(name == "SPEXPIRE"))}
	case "HIMPORT": // PAIRS: no Redis has it
		if len(args) > 4 {
			return [][][]byte{{[]byte("DEL"), args[2]}, append([][]byte{[]byte("HSET")}, args[2:]...)}
		}
	case "SETEX", "PSETEX":
		if len(args) == 4 {
			return [][][]byte{absolute([][]byte{[]byte("SET"), args[1], args[3], []byte("PXAT"), args[2]}, 4, "SET", clock, unit(name == "PSETEX"))}
		}
	case "SET", "GETEX", "SADDEX":
		return [][][]byte{absoluteOption(args, clock)}
	case "XADD":
		return [][][]byte{datedEntry(args, clock)}
	case "LARDER.RESTORE", "LARDER.RESTORE-ASKING":
		return [][][]byte{command.RestoreForRedis7(absoluteRestore(append([][]byte{[]byte("RESTORE")}, args[1:]...), clock))}
	case "RESTORE", "RESTORE-ASKING":
		return [][][]byte{absoluteRestore(append([][]byte{[]byte("RESTORE")}, args[1:]...), clock)}
	}
	switch {
	case row == nil:
	case row.Beyond():
		args = command.Unlogged(args)
	case row.Internal():
		return nil
	}
	return [][][]byte{args}
}

// portableEviction tells an eviction as a DEL. Of keys that had to have a time to live, each is moved into the past if it
// has one.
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

func unit(millis bool) int64 {
	if millis {
		return 1
	}
	return 1000
}

// absolute replaces the relative time at position at by an absolute one, and the command's name. A number that is no
// number stays: the command was refused, and will be again.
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
		out := absolute(args, i+1, string(args[0]), clock, unit(!seconds))
		out[i] = []byte("PXAT")
		return out
	}
	return args
}

// absoluteRestore adds ABSTTL to a RESTORE with a relative time to live.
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

// datedEntry is an XADD that gives its entry the time at which it was applied, where the server was to choose the ID.
func datedEntry(args [][]byte, clock int64) [][]byte {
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
