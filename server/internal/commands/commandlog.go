package commands

import (
	"strings"

	"github.com/larder-db/larder/server/internal/observe/stats"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// commandlogOf returns the log that an argument of COMMANDLOG names. Otherwise it writes an error and returns nil.
// An ACL rule from before COMMANDLOG existed names only SLOWLOG, and must keep hiding the arguments of other clients.
func commandlogOf(c session.Client, subcommand string, name []byte, w *resp.Writer) *stats.SlowLog {
	if !c.MayUseSlowLog(subcommand) {
		w.Error("NOPERM COMMANDLOG " + subcommand + " also needs the permission to run SLOWLOG " + subcommand)
		return nil
	}
	switch strings.ToLower(string(name)) {
	case "slow":
		return &c.Host().Slow
	case "large-request":
		return &c.Host().LargeRequests
	case "large-reply":
		return &c.Host().LargeReplies
	}
	w.Error("ERR type should be one of the following: slow, large-request, large-reply")
	return nil
}

func commandlogGet(c session.Client, args [][]byte, w *resp.Writer) {
	count, ok := parseEntryCount(args[2], w)
	if !ok {
		return
	}
	if log := commandlogOf(c, "GET", args[3], w); log != nil {
		writeLogEntries(w, log.Newest(count))
	}
}

func commandlogLen(c session.Client, args [][]byte, w *resp.Writer) {
	if log := commandlogOf(c, "LEN", args[2], w); log != nil {
		w.Int(int64(log.Len()))
	}
}

func commandlogReset(c session.Client, args [][]byte, w *resp.Writer) {
	if log := commandlogOf(c, "RESET", args[2], w); log != nil {
		resetLog(c.Host(), log, w)
	}
}

func commandlogHelp(_ session.Client, _ [][]byte, w *resp.Writer) {
	writeHelp(w, "COMMANDLOG",
		"GET <count> <type>",
		"    Returns the most recent entries (-1: all) of the log slow, large-request or large-reply. Each has an ID,",
		"    a Unix time, microseconds or bytes, the arguments, and the client's address and name.",
		"LEN <type>",
		"    Returns the number of entries in a log.",
		"RESET <type>",
		"    Clears a log.")
}
