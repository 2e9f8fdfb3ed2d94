package command

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/panics"
	"github.com/larder-db/larder/internal/varint"
)

// transactionCommands has LARDER.EXEC, which carries all commands of a MULTI block as one logged command, so that other
// clients observe them atomically. Its arguments are:
//
//	name
//	header  uvarints: term, deadline, number of commands
//	then for each command:
//	header  uvarints: database, number of arguments
//	args    the command, starting with its name
//
// The entry does not list the watched keys, because the proposing leader has verified that no earlier entry changed
// them. Two things can still invalidate a WATCH, and either one aborts the transaction. Another node may have been
// leader in the meantime: then the entry's term differs from term, in which WATCH was answered. Or a watched key may
// have expired: deadline is the earliest expiry of the watched keys, in Unix milliseconds. A value of 0 disables the
// respective check.
var transactionCommands = []Command{
	{
		Name: internalPrefix + "EXEC", Arity: -2, Flags: Write, Do: runExec,
		Group: "transactions", Since: "7.0.0", Summary: "Runs the commands of a transaction atomically.",
	},
}

// Exec returns the descriptor of LARDER.EXEC.
func Exec() *Command { return execCommand }

var execCommand *Command

// Guard is the precondition that must hold when a transaction is applied.
type Guard struct {
	Term     uint64 // the Raft term that the entry must have; 0 for any
	Deadline int64  // the latest time of the entry, in Unix milliseconds; 0 for any
}

// holds reports whether the entry that tx applies satisfies the guard.
func (g *Guard) holds(tx *keyspace.Tx) bool {
	return (g.Term == 0 || g.Term == tx.Term()) && (g.Deadline == 0 || tx.Now() <= g.Deadline)
}

// ExecEncoder encodes a LARDER.EXEC in memory that can be reused. The zero value is empty.
type ExecEncoder struct {
	args [][]byte
	text []byte // backing storage of the name and the headers
}

// Begin starts a LARDER.EXEC with n commands.
func (e *ExecEncoder) Begin(g Guard, n int) {
	e.text = append(e.text, execCommand.Name...)
	e.args = append(e.args, slices.Clip(e.text))
	e.addHeader(g.Term, uint64(g.Deadline), uint64(n))
}

// Add appends a command for database db. The result refers to the bytes of args.
func (e *ExecEncoder) Add(db int, args [][]byte) {
	e.addHeader(uint64(db), uint64(len(args)))
	e.args = append(e.args, args...)
}

func (e *ExecEncoder) addHeader(fields ...uint64) {
	start := len(e.text)
	for _, field := range fields {
		e.text = binary.AppendUvarint(e.text, field)
	}
	e.args = append(e.args, slices.Clip(e.text[start:]))
}

// Args returns the arguments of the LARDER.EXEC. They are valid until Reset.
func (e *ExecEncoder) Args() [][]byte { return e.args }

// Reset empties the encoder.
func (e *ExecEncoder) Reset() {
	clear(e.args)
	e.args, e.text = e.args[:0], e.text[:0]
}

// BeginExec returns the start of a LARDER.EXEC with n commands. The caller adds them with AppendNested.
func BeginExec(g Guard, n int) [][]byte {
	var e ExecEncoder
	e.Begin(g, n)
	return e.args
}

// AppendNested appends a command for database db to a LARDER.EXEC.
func AppendNested(exec [][]byte, db int, args [][]byte) [][]byte {
	e := ExecEncoder{args: exec}
	e.Add(db, args)
	return e.args
}

// Nested is one command of a transaction.
type Nested struct {
	Descriptor *Command // the descriptor, resolved to the subcommand if there is one; nil if the command is unknown
	DB         int
	Args       [][]byte
}

// ErrExec is returned for a malformed LARDER.EXEC.
var ErrExec = errors.New("malformed transaction")

// ErrUnknown is returned for a transaction that contains a command that is not in the table.
var ErrUnknown = errors.New("unknown command in a transaction")

// OpenExec decodes the header of a LARDER.EXEC. rest holds its n commands, which NextNested decodes.
func OpenExec(args [][]byte) (g Guard, n int, rest [][]byte, err error) {
	h := varint.Decoder{Rest: args[1]}
	g = Guard{Term: h.Uvarint(), Deadline: int64(h.Uvarint())}
	count := h.Uvarint()
	if h.Failed || h.More() || count > uint64(len(args)) {
		return g, 0, nil, ErrExec
	}
	return g, int(count), args[2:], nil
}

// NextNested decodes the first command in rest, and returns it with the remaining arguments. The command's arguments
// alias rest.
func NextNested(rest [][]byte) (c Nested, _ [][]byte, err error) {
	if len(rest) == 0 {
		return c, nil, ErrExec
	}
	h := varint.Decoder{Rest: rest[0]}
	db, argc := h.Uvarint(), h.Uvarint()
	if rest = rest[1:]; h.Failed || h.More() || db >= keyspace.Databases || argc == 0 || argc > uint64(len(rest)) {
		return c, nil, ErrExec
	}
	c.DB, c.Args = int(db), rest[:argc:argc]
	if c.Descriptor = Lookup(c.Args[0]); c.Descriptor == nil {
		Unrename(c.Args)
		c.Descriptor = Lookup(c.Args[0])
	}
	if c.Descriptor != nil {
		c.Descriptor = c.Descriptor.Resolve(c.Args)
	}
	return c, rest[argc:], nil
}

// EachNested calls visit for each command of a LARDER.EXEC. It returns ErrExec or the first error from visit.
func EachNested(args [][]byte, visit func(c Nested) error) error {
	_, n, rest, err := OpenExec(args)
	for ; n > 0 && err == nil; n-- {
		var c Nested
		if c, rest, err = NextNested(rest); err == nil {
			err = visit(c)
		}
	}
	if err == nil && len(rest) > 0 {
		return ErrExec
	}
	return err
}

// CheckExec verifies that a LARDER.EXEC is well formed and that all its commands can run. It returns their number.
func CheckExec(args [][]byte) (n int, err error) {
	return n, EachNested(args, func(c Nested) error {
		switch {
		case c.Descriptor == nil:
			return fmt.Errorf("%w: %q", ErrUnknown, c.Args[0])
		case c.Descriptor == execCommand || c.Descriptor.Do == nil || !c.Descriptor.ArityOK(len(c.Args)):
			return fmt.Errorf("%w: %s with %d arguments", ErrExec, c.Descriptor.Name, len(c.Args))
		}
		n++
		return nil
	})
}

// runExec implements LARDER.EXEC. It replies with a null array if the guard fails. A replica that discards the reply
// skips the reads, because they change nothing. If one of its scripts is being undone, the reply continues after that script's.
func runExec(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	g, n, rest, err := OpenExec(args)
	if err != nil || !g.holds(tx) {
		w.NullArray()
		return
	}
	out, isRedoing := w, tx.IsRedoing()
	if isRedoing {
		w = reply.Discard
	}
	w.Array(n)
	parts, _ := w.(reply.Parts)
	outerMode, admission := tx.Mode(), tx.Admission()
	*admission = keyspace.Admission{}
	for i := range n {
		var c Nested
		if c, rest, err = NextNested(rest); err != nil {
			return // unreachable after CheckExec
		}
		if isRedoing && !tx.IsRedoing() {
			w, isRedoing = out, false
			parts, _ = w.(reply.Parts)
		}
		tx.SetPart(i)
		if parts != nil {
			parts.Part(i)
		}
		mode := outerMode
		if outerMode == keyspace.Writing && c.Descriptor.Flags&Write == 0 {
			if w == reply.Discard {
				continue
			}
			mode = keyspace.Riding
		}
		if admission.Refusal != "" && !admission.Wrote && c.Descriptor.Flags&Write != 0 {
			w.Error(admission.Refusal)
			continue
		}
		tx.Again(mode, c.DB)
		tx.SetNested()
		if mode == keyspace.Riding {
			runRidingRead(tx, &c, w)
		} else {
			c.Descriptor.runNested(tx, c.Args, w, false)
		}
		if tx.Err() != nil || tx.Cold() || tx.WouldChange() || tx.Due() && outerMode != keyspace.Detached { // in detached mode, expired keys count as missing
			return // the partial reply is discarded
		}
	}
}

// truncatable is implemented by a reply.Writer that can remove the end of its output.
type truncatable interface {
	Len() int
	Truncate(n int)
}

// runRidingRead runs a read of a transaction inside Apply. If the read panics or meets a hollow key, it fails alone, because other
// replicas skip it and apply the remaining writes.
func runRidingRead(tx *keyspace.Tx, c *Nested, w reply.Writer) {
	out, canTruncate := w.(truncatable)
	start := 0
	if canTruncate {
		start = out.Len()
	}
	completed := tx.Guard(func() { c.Descriptor.runNested(tx, c.Args, w, false) })
	var failure string
	switch err := tx.Err(); {
	case err == nil || !canTruncate:
		return
	case !completed && errors.Is(err, panics.Err):
		failure = panics.Reply
	case keyspace.MayBeHollow(err):
		failure = "ERR " + err.Error()
	default:
		return
	}
	tx.ClearErr()
	out.Truncate(start)
	w.Error(failure)
}

// Resolve returns the descriptor that runs a logged call of c. That is the subcommand named in args, or for a SET or
// RESTORE that older releases rejected, a descriptor that rejects it again. Otherwise it is c.
func (c *Command) Resolve(args [][]byte) *Command {
	if c.legacyRejection != nil && len(args) > 3 && !isInternalName(args[0]) && c.RefusedAsLogged(args) {
		return c.legacyRejection
	}
	if len(c.Sub) > 0 && len(args) > 1 {
		if sub := c.Subcommand(args[1]); sub != nil {
			return sub
		}
	}
	return c
}
