package command

import (
	"bytes"
	"errors"

	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/script"
)

// A script that reaches a limit which Redis does not have, or that an operator stops, has no effect. The engine undoes its writes
// (keyspace/undo.go), and its messages are dropped. A script's own error keeps both, as in Redis.

// errRepeatedInEntry is the reply to a script of which another call has been undone in the same log entry.
const errRepeatedInEntry = "TRYAGAIN An earlier call of this script has just been stopped at a limit. This call had no effect."

// mayRunScript reports whether a script runs. If not, it has written the reply, or an earlier run has.
func mayRunScript(tx *keyspace.Tx, name string, w reply.Writer) bool {
	if tx.SkipsScript(name) {
		return false
	}
	if tx.HasUndone(name) { // a pipeline of such calls would replay the log for each
		w.Error(errRepeatedInEntry)
		return false
	}
	return true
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

// ScriptKeysDigest returns keyspace.StoppedScript.Keys for a client's call of a script or function.
func ScriptKeysDigest(db int, args [][]byte) uint64 {
	keys, _, _ := scriptArgs(args)
	return digestKeys(db, keys)
}

func digestKeys(db int, keys [][]byte) uint64 {
	digest := uint64(db)
	for _, key := range keys {
		digest = xxh3.HashSeed(key, digest)
	}
	return digest
}
