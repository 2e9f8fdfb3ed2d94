package commands

import (
	"cmp"
	"math"
	"strconv"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/internal/observe/stats"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

func slowlogGet(c session.Client, args [][]byte, w *resp.Writer) {
	if len(args) > 3 {
		w.Error("ERR unknown subcommand or wrong number of arguments for '" + string(resp.Shortened(args[1], resp.ShownBytes)) + "'. Try SLOWLOG HELP.")
		return
	}
	count, ok := 10, true
	if len(args) == 3 {
		count, ok = parseEntryCount(args[2], w)
	}
	if ok {
		writeLogEntries(w, c.Host().Slow.Newest(count))
	}
}

// parseEntryCount parses the number of log entries to return. If that is invalid, it writes an error.
func parseEntryCount(arg []byte, w *resp.Writer) (count int, ok bool) {
	n, err := strconv.ParseInt(string(arg), 10, 64)
	switch {
	case err != nil || n < -1:
		w.Error("ERR count should be greater than or equal to -1")
		return 0, false
	case n == -1:
		return math.MaxInt, true
	}
	return int(min(n, math.MaxInt32)), true
}

func writeLogEntries(w *resp.Writer, list []stats.SlowEntry) {
	w.Array(len(list))
	for i := range list {
		writeSlowlogEntry(w, &list[i])
	}
}

// writeSlowlogEntry writes one entry of a SLOWLOG GET reply.
func writeSlowlogEntry(w *resp.Writer, e *stats.SlowEntry) {
	w.Array(6)
	w.Int(e.ID)
	w.Int(e.At.Unix())
	w.Int(cmp.Or(e.Bytes, e.Took.Microseconds()))
	w.Array(len(e.Args))
	for _, a := range e.Args {
		w.BulkString(a)
	}
	w.BulkString(e.Addr)
	w.BulkString(e.Name)
}

func slowlogLen(c session.Client, _ [][]byte, w *resp.Writer) { w.Int(int64(c.Host().Slow.Len())) }

func slowlogReset(c session.Client, _ [][]byte, w *resp.Writer) {
	resetLog(c.Host(), &c.Host().Slow, w)
}

func resetLog(h *session.Host, log *stats.SlowLog, w *resp.Writer) {
	log.Reset()
	if log == &h.Slow {
		h.Node.Waits().SlowLogCleared()
	}
	w.Simple(reply.OK)
}

func slowlogHelp(_ session.Client, _ [][]byte, w *resp.Writer) {
	writeHelp(w, "SLOWLOG",
		"GET [<count>]",
		"    Returns the most recent entries (default: 10, -1: all). Each has an ID, a Unix time, the duration",
		"    in microseconds, the arguments, and the client's address and name.",
		"LEN",
		"    Returns the number of entries in the slow log.",
		"RESET",
		"    Clears the slow log.")
}
