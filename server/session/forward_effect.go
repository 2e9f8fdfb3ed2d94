package session

import (
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/replyio"
	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/internal/forwarding/ledger"
)

// The leader relies on the client's node to pass each call with the effect dispatch.Read to the witness (isWitnessedRead), and it
// sees only the call's request. A request and its description are therefore built together, by the methods in this file. A call
// never inherits the description of another.

// setCommand makes a command the request of an empty call.
func (c *forwardedCall) setCommand(e *Entry, args [][]byte) {
	c.Request = replyio.AppendCommand(c.Request, args...)
	c.Write, c.Watch, c.Effect = hasSideEffects(e), e.Descriptor.Name == watchName, effectOf(e, args)
	c.Publishes = c.Effect == dispatch.Message
}

const encodedMulti, encodedExec = "*1\r\n$5\r\nMULTI\r\n", "*1\r\n$4\r\nEXEC\r\n"

// transactionBuilder makes a transaction the request of an empty call.
type transactionBuilder struct {
	call    *forwardedCall
	hasData bool
}

func (c *forwardedCall) beginTransaction() transactionBuilder {
	c.Request, c.Effect = append(c.Request, encodedMulti...), dispatch.Read
	return transactionBuilder{call: c}
}

func (b *transactionBuilder) add(e *Entry, args [][]byte) {
	c, isData := b.call, e.Own == nil
	b.hasData = b.hasData || isData
	c.Request = replyio.AppendCommand(c.Request, args...)
	c.Effect = effectWith(c.Effect, e, args)
	c.Write = c.Write || hasSideEffects(e)
	c.WritesKeys = c.WritesKeys || isData && e.Descriptor.Flags&command.Write != 0
	c.Publishes = c.Publishes || e.publishes()
}

func (b *transactionBuilder) end() {
	c := b.call
	if c.Effect == dispatch.Logged && c.Publishes && !b.hasData {
		c.Effect = dispatch.Message
	}
	c.Request = append(c.Request, encodedExec...)
}

// hasSideEffects reports whether a command may write, publish or advance a cursor, so that it must not be repeated.
func hasSideEffects(e *Entry) bool {
	return e.Descriptor.Flags&(command.Write|command.MayReplicate) != 0 || e.Own != nil && e.Own.NoResend
}

// effectOf returns the effect of a single command.
func effectOf(e *Entry, args [][]byte) dispatch.Effect {
	switch {
	case e.publishes():
		return dispatch.Message
	case e.Own != nil:
		return dispatch.Opaque
	case ledger.IsRepeatable(e.Descriptor, args):
		return dispatch.Read
	}
	return dispatch.Logged
}

// effectWith returns the effect of a transaction after a command has been added to it.
func effectWith(x dispatch.Effect, e *Entry, args [][]byte) dispatch.Effect {
	switch other := effectOf(e, args); {
	case x == dispatch.Opaque, other == dispatch.Opaque && !e.Descriptor.Has(command.SelectsDatabase):
		return dispatch.Opaque
	case x == dispatch.Read && other == dispatch.Read:
		return dispatch.Read
	}
	return dispatch.Logged
}
