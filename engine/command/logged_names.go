package command

import (
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/rdb"
)

// Some commands accept arguments that early releases rejected. Old logs contain those rejected calls, and replay must
// reject them again. A call with such arguments is therefore logged under the name LARDER.<name> (see Logged), while
// the plain name keeps its old behavior (see Resolve). A replica of an older release does not know the new name, and
// stops instead of diverging. This applies to:
//
//   - COPY, MOVE and SWAPDB with a database number of keyspace.FirstDatabases or above.
//   - SET with IFEQ, IFNE, IFDEQ or IFDNE. Every release with scripts supports these options, so scripts always get the
//     current SET.
//   - RESTORE with a payload of any type in the RDB version of Redis 7.4. In a script, the generation determines
//     whether the payload is accepted (scripts_generations.go).
//
// The number of databases that a client may use is configuration, on which Apply must not depend. The node that the
// client is connected to enforces it with LimitDatabases.

// hasDatabaseArgs reports whether the named command takes database numbers as arguments. SELECT is not included.
func hasDatabaseArgs(name string) bool { return name == "COPY" || name == "MOVE" || name == "SWAPDB" }

// hasExtendedForm reports whether the named command accepts arguments that early releases rejected.
func hasExtendedForm(name string) bool {
	return name == "SET" || isRestore(name) || hasDatabaseArgs(name)
}

func isRestore(name string) bool { return name == "RESTORE" || name == "RESTORE-ASKING" }

// NamesDatabases reports whether a client's arguments must be passed through LimitDatabases and Logged before the
// command runs.
func (c *Command) NamesDatabases() bool { return c.Name == "SELECT" || hasExtendedForm(c.Name) }

// Beyond reports whether c is the logged form of a client command: one with extended arguments, or a script with
// options.
func (c *Command) Beyond() bool {
	name, ok := strings.CutPrefix(c.Name, internalPrefix)
	return ok && (hasExtendedForm(name) || c.Flags&RunsScript != 0)
}

// extendedCommands returns the LARDER.<name> descriptors for the commands that Logged renames.
func extendedCommands(commands []Command) (list []Command) {
	for _, c := range commands {
		if hasExtendedForm(c.Name) {
			c.Name = internalPrefix + c.Name
			list = append(list, c)
		}
	}
	return list
}

// databaseArgs returns the positions of the database numbers in args. The caller has checked the arity.
func (c *Command) databaseArgs(args [][]byte) (at []int) {
	switch c.Name {
	case "SELECT":
		return []int{1}
	case "MOVE":
		return []int{2}
	case "SWAPDB":
		return []int{1, 2}
	case "COPY":
		for i := 3; i+1 < len(args); i++ {
			if isWord(args[i], "DB") {
				i++
				at = append(at, i)
			}
		}
	}
	return at
}

// LimitDatabases enforces the configured number of databases. It returns args, or a copy in which each database number
// beyond the limit is replaced by one that is always out of range.
func (c *Command) LimitDatabases(args [][]byte, databases int) [][]byte {
	cloned := false
	for _, i := range c.databaseArgs(args) {
		if n, ok := value.ParseInt(args[i]); ok && n >= int64(databases) && n < keyspace.Databases {
			if !cloned {
				args, cloned = slices.Clone(args), true
			}
			args[i] = strconv.AppendInt(nil, math.MaxInt32, 10)
		}
	}
	return args
}

// Logged returns the command in the form in which it must be logged: under its internal name if it has extended
// arguments, and otherwise unchanged.
func (c *Command) Logged(args [][]byte) [][]byte {
	if c.RefusedAsLogged(args) {
		return append([][]byte{[]byte(internalPrefix + c.Name)}, args[1:]...)
	}
	return args
}

// RefusedAsLogged reports whether the command has extended arguments, so that it is rejected if logged under its plain
// name. These are a database number of keyspace.FirstDatabases or above, a condition on the value, and a Redis 7.4
// payload.
func (c *Command) RefusedAsLogged(args [][]byte) bool {
	switch {
	case c.Name == "SET":
		return len(args) > 3 && hasValueCondition(args[3:])
	case isRestore(c.Name) && c.Flags&Libraries == 0: // FUNCTION RESTORE is a different command
		return len(args) > 3 && rdb.AsTimed(args[3])
	}
	return c.ArityOK(len(args)) && slices.ContainsFunc(c.databaseArgs(args), func(i int) bool {
		n, ok := value.ParseInt(args[i])
		return ok && n >= keyspace.FirstDatabases && n < keyspace.Databases
	})
}

// initLegacyRejection gives SET and RESTORE the descriptor that replays their rejected calls.
func (c *Command) initLegacyRejection() {
	cmd := *c
	switch {
	case c.Name == "SET":
		cmd.Do = func(_ *keyspace.Tx, _ [][]byte, w reply.Writer) { w.Error(reply.Syntax) }
	case isRestore(c.Name):
		cmd.Do = restoreRejectingPayload
	default:
		return
	}
	c.legacyRejection = &cmd
}

// Unlogged reverses Logged, LoggedScript and Leased: it returns the command as a client would send it.
func Unlogged(args [][]byte) [][]byte {
	if isWord(args[0], fillCommand.Name) {
		return unleasedFill(args)
	}
	if cmd := Lookup(args[0]); cmd != nil && cmd.Beyond() {
		if cmd.Flags&RunsScript != 0 {
			return unloggedScript(args)
		}
		return append([][]byte{args[0][len(internalPrefix):]}, args[1:]...)
	}
	return args
}

// isInternalName reports whether a command name has the prefix LARDER.
func isInternalName(name []byte) bool {
	return len(name) > len(internalPrefix) && isWord(name[:len(internalPrefix)], internalPrefix)
}

// databasesFor returns the number of databases available to a command that was logged under name.
func databasesFor(name []byte) int64 {
	if isInternalName(name) {
		return keyspace.Databases
	}
	return keyspace.FirstDatabases
}

// dbArg parses args[i] as a database number. On failure it writes the error and returns false.
func dbArg(args [][]byte, i int, w reply.Writer) (db int, ok bool) {
	n, ok := intInRangeArg(w, args[i], math.MinInt32, math.MaxInt32)
	if !ok {
		return 0, false
	}
	if n < 0 || n >= databasesFor(args[0]) {
		w.Error(reply.DBOutOfRange)
		return 0, false
	}
	return int(n), true
}
