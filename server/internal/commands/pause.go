package commands

import (
	"math"
	"time"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// maxTimeoutMillis is the largest number of milliseconds that fits into a time.Duration.
const maxTimeoutMillis = math.MaxInt64 / int64(time.Millisecond)

func clientPause(c session.Client, args [][]byte, w *resp.Writer) {
	mode := node.PausedAll
	switch {
	case len(args) > 4:
		w.Error("ERR unknown subcommand or wrong number of arguments for '" + string(resp.Shortened(args[1], resp.ShownBytes)) + "'. Try CLIENT HELP.")
		return
	case len(args) == 4 && resp.IsWord(args[3], "WRITE"):
		mode = node.PausedWrites
	case len(args) == 4 && !resp.IsWord(args[3], "ALL"):
		w.Error("ERR CLIENT PAUSE mode must be WRITE or ALL")
		return
	}
	millis, ok := value.ParseInt(args[2])
	switch {
	case !ok:
		w.Error("ERR timeout is not an integer or out of range")
	case millis < 0:
		w.Error("ERR timeout is negative")
	case millis > maxTimeoutMillis:
		w.Error("ERR timeout is out of range")
	default:
		c.Host().Pause(mode, time.Duration(millis)*time.Millisecond)
		if c.MayHaveAdmittedWrites() {
			c.Work(c.Host().AwaitAdmittedWrites, func(w *resp.Writer) { w.Simple(reply.OK) })
		} else {
			w.Simple(reply.OK)
		}
	}
}

func clientUnpause(c session.Client, _ [][]byte, w *resp.Writer) {
	c.Host().Unpause()
	w.Simple(reply.OK)
}
