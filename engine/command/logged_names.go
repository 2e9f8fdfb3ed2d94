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

// extendedForm describes arguments, other than database numbers, that early releases rejected. They follow the third
// argument.
type extendedForm struct {
	applies    func(options [][]byte) bool // reports whether args[3:], which is not empty, has such arguments
	reject     Handler                     // replays the rejection
	generation ScriptOptions               // first generation of scripts in which the arguments are accepted
}

var (
	extendedSet = extendedForm{
		applies: hasValueCondition,
		reject:  func(_ *keyspace.Tx, _ [][]byte, w reply.Writer) { w.Error(reply.Syntax) },
	}
	extendedRestore = extendedForm{
		applies:    func(options [][]byte) bool { return rdb.AsTimed(options[0]) },
		reject:     restoreRejectingPayload,
		generation: redis74PayloadGeneration,
	}
)

// hasExtendedForm reports whether the command accepts arguments that early releases rejected.
func (c *Command) hasExtendedForm() bool { return c.extended != nil || c.databaseArgs != nil }

// NamesDatabases reports whether a client's arguments must be passed through LimitDatabases and Logged before the
// command runs.
func (c *Command) NamesDatabases() bool { return c.Has(SelectsDatabase) || c.hasExtendedForm() }

// Beyond reports whether c is the logged form of a client command: one with extended arguments, a script with
// options, or a pop with a ticket.
func (c *Command) Beyond() bool { return c.Has(isLoggedForm) }

// loggedForm returns a copy of a client command's descriptor, with prefix before its name. The copy has the same effects.
// It lacks the properties that concern a client's call or its arguments, and the shortcuts of the plain command.
func (c *Command) loggedForm(prefix string) Command {
	logged := *c
	logged.Name, logged.Traits = prefix+c.Name, c.Traits&(Renames|CrossesDatabases)|isLoggedForm
	logged.extended, logged.databaseArgs, logged.clusterError, logged.variableUse, logged.blind, logged.overwrites = nil, nil, nil, nil, nil, nil
	return logged
}

// extendedCommands returns the LARDER.<name> descriptors for the commands that Logged renames.
func extendedCommands(commands []Command) (list []Command) {
	for _, c := range commands {
		if c.hasExtendedForm() {
			list = append(list, c.loggedForm(internalPrefix))
		}
	}
	return list
}

// databasePositions returns the positions of the database numbers in args. The caller has checked the arity.
func (c *Command) databasePositions(args [][]byte) []int {
	switch {
	case c.databaseArgs != nil:
		return c.databaseArgs(args)
	case c.Has(SelectsDatabase):
		return []int{1}
	}
	return nil
}

// DatabaseArgs returns the positions of the database numbers in a call of MOVE, COPY or SWAPDB with a valid arity. The caller must
// not modify them.
func (c *Command) DatabaseArgs(args [][]byte) []int {
	if c.databaseArgs == nil {
		return nil
	}
	return c.databaseArgs(args)
}

// argsAt returns the databaseArgs of a command whose database numbers have fixed positions.
func argsAt(positions ...int) func([][]byte) []int {
	return func([][]byte) []int { return positions }
}

// copyDatabaseArgs is the databaseArgs of COPY.
func copyDatabaseArgs(args [][]byte) (at []int) {
	for i := 3; i+1 < len(args); i++ {
		if isWord(args[i], "DB") {
			i++
			at = append(at, i)
		}
	}
	return at
}

// LimitDatabases enforces the configured number of databases. It returns args, or a copy in which each database number
// beyond the limit is replaced by one that is always out of range.
func (c *Command) LimitDatabases(args [][]byte, databases int) [][]byte {
	cloned := false
	for _, i := range c.databasePositions(args) {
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
	if c.extended != nil {
		return len(args) > 3 && c.extended.applies(args[3:])
	}
	return c.ArityOK(len(args)) && slices.ContainsFunc(c.databasePositions(args), func(i int) bool {
		n, ok := value.ParseInt(args[i])
		return ok && n >= keyspace.FirstDatabases && n < keyspace.Databases
	})
}

// initLegacyRejection gives a command with an extendedForm the descriptor that replays its rejected calls.
func (c *Command) initLegacyRejection() {
	if c.extended != nil {
		rejecting := *c
		rejecting.Do = c.extended.reject
		c.legacyRejection = &rejecting
	}
}

// Unlogged reverses Logged, LoggedScript, Leased and WithTicket: it returns the command as a client would send it.
func Unlogged(args [][]byte) [][]byte {
	if isWord(args[0], fillCommand.Name) {
		return unleasedFill(args)
	}
	if cmd := Lookup(args[0]); cmd != nil && cmd.Beyond() {
		if cmd.Flags&RunsScript != 0 {
			return unloggedScript(args)
		}
		if cmd.Has(hasTicket) {
			args = args[:len(args)-1]
		}
		return append([][]byte{args[0][len(internalPrefix):]}, args[1:]...)
	}
	return args
}

// PlainName returns the command's name without the prefix of a logged form.
func (c *Command) PlainName() string {
	if !c.Beyond() {
		return c.Name
	}
	return strings.TrimPrefix(strings.TrimPrefix(c.Name, limitedPrefix), internalPrefix)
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
