package command

import (
	"errors"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

// ResetClock is the name of the internal command
//
//	LARDER.RESETCLOCK resets unix-time-milliseconds
//
// It resets the shard's clock (keyspace/clock.go), unless the number of earlier resets is another one. It must be the only
// command of its entry. Only 0.8.0 logs it.
const ResetClock = internalPrefix + "RESETCLOCK"

var clockCommands = []Command{
	{
		Name: ResetClock, Arity: 3, Flags: Write, Do: resetClock, record: byHandler,
		Group: "server", Since: "8.0.0", Summary: "Sets the shard's clock, and moves all deadlines with it.",
	},
}

var errClockReset = errors.New("the shard's clock was reset")

func resetClock(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	resets, ok := value.ParseInt(args[1])
	to, isTime := value.ParseInt(args[2])
	if !ok || !isTime || to <= 0 {
		w.Error(reply.NotInteger)
		return
	}
	if uint64(resets) != tx.ClockResets() {
		w.Error("ERR the clock has been reset concurrently")
		return
	}
	r := recordingOf(tx)
	err := tx.ResetClock(to, func() {
		if r != nil {
			r.drainChanged(func(int, []byte) {})
		}
	})
	if err != nil {
		w.Error("ERR " + err.Error())
		return
	}
	if r != nil {
		r.to.Lost(errClockReset) // a Redis replica gets the new deadlines with a snapshot
	}
	w.Simple(reply.OK)
}
