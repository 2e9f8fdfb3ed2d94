package command

import (
	"bytes"
	"errors"
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/script"
)

// A script that reaches a limit which Redis does not have, or that an operator stops, has no effect. The engine undoes its writes
// (keyspace/undo.go), and its messages and keyspace events are dropped. A script's own error keeps them all, as in Redis.

// errRepeatedInEntry is the reply to a call that repeats one which has been undone in the same log entry.
const errRepeatedInEntry = "TRYAGAIN An earlier call of this script has just been stopped at a limit. This call had no effect."

// scriptInput is a call of a script or function.
type scriptInput struct {
	isFunction bool
	name       string
	db         int
	keys, args [][]byte
}

// call returns the identity of the call. It hashes all arguments.
func (in *scriptInput) call() keyspace.ScriptCall {
	digest := uint64(in.db)<<32 | uint64(len(in.keys))
	for _, list := range [...][][]byte{in.keys, in.args} {
		for _, arg := range list {
			digest = xxh3.HashSeed(arg, digest)
		}
	}
	return keyspace.ScriptCall{Function: in.isFunction, Name: in.name, Digest: digest}
}

// ScriptCallOf returns the identity of a client's call of a script or function. name is the script's hash, or the function's name.
func ScriptCallOf(isFunction bool, name string, db int, args [][]byte) keyspace.ScriptCall {
	in := scriptInput{isFunction: isFunction, name: name, db: db}
	in.keys, in.args, _ = scriptArgs(args)
	return in.call()
}

// mayRunScript reports whether a script runs. If not, it has written the reply, or an earlier run has.
func mayRunScript(tx *keyspace.Tx, in *scriptInput, w reply.Writer) bool {
	if tx.SkipsScript() {
		return false
	}
	if repeatsUndoneCall(tx, in) { // a pipeline of such calls would replay the log for each
		w.Error(errRepeatedInEntry)
		return false
	}
	return true
}

// repeatsUndoneCall reports whether an equal call has been undone earlier in the entry.
func repeatsUndoneCall(tx *keyspace.Tx, in *scriptInput) bool {
	undone := tx.UndoneCalls()
	if !slices.ContainsFunc(undone, func(c keyspace.ScriptCall) bool { return c.Name == in.name }) {
		return false
	}
	return tx.Level() < levelRefusesEqualCalls || slices.Contains(undone, in.call())
}

// isUndone reports whether a script that has ended with err must have no effect.
func (r *scriptRunner) isUndone(err error) bool {
	_, isLimit := errors.AsType[*script.BudgetError](err)
	return isLimit && r.tx.UndoesScripts()
}

// heldMessage is a message that is passed on once its script has ended.
type heldMessage struct {
	shard         bool
	channel, text []byte
}

// sendMessage passes on a message, or holds it if the script may yet be undone.
func (r *scriptRunner) sendMessage(shard bool, channel, text []byte) {
	switch {
	case r.messages == nil:
	case r.tx.UndoesScripts():
		r.held = append(r.held, heldMessage{shard, bytes.Clone(channel), bytes.Clone(text)})
	default:
		r.messages.Publish(shard, channel, text)
	}
}

// releaseMessages passes on the held messages of a script that has ended with err.
func (r *scriptRunner) releaseMessages(err error) {
	if len(r.held) == 0 || r.isUndone(err) {
		return
	}
	for _, m := range r.held {
		r.messages.Publish(m.shard, m.channel, m.text)
	}
}
