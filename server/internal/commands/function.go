package commands

import (
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// functionDescriptors describes the FUNCTION subcommands that run on the event loop. The engine defines those that modify or
// list libraries.
var functionDescriptors = []session.Descriptor{{
	Name: "FUNCTION",
	Sub: []session.Descriptor{
		functionDescriptor("HELP", command.Loading|command.Stale, "Lists the subcommands.", functionHelp),
		functionDescriptor("KILL", command.NoScript|command.AllowBusy, "Stops long-running functions that have not written any data.", functionKill, "request_policy:all_shards", "response_policy:one_succeeded"),
		functionDescriptor("STATS", command.NoScript|command.AllowBusy|command.Tells, "Returns the running function and the number of libraries and functions.", functionStats,
			"nondeterministic_output", "request_policy:all_shards", "response_policy:special"),
	},
}}

func functionDescriptor(name string, flags command.Flags, summary string, run func(session.Client, [][]byte, *resp.Writer), tips ...string) session.Descriptor {
	return scriptDescriptor(name, 2, flags, "7.0.0", summary, run, tips...)
}

func functionKill(c session.Client, _ [][]byte, w *resp.Writer) { killScripts(c, true, w) }

// functionStats implements FUNCTION STATS. It reports only a function that runs on a worker, because clients are not
// served while a function runs elsewhere.
func functionStats(c session.Client, _ [][]byte, w *resp.Writer) {
	libraries, functions, _ := c.Host().Functions()
	w.Map(2)
	w.BulkString("running_script")
	if r := c.Host().Running.Longest(true); r != nil {
		w.Map(3)
		w.BulkString("name")
		w.Bulk(r.Args[1])
		w.BulkString("command")
		w.Array(len(r.Args))
		for _, a := range r.Args {
			w.Bulk(a)
		}
		w.BulkString("duration_ms")
		w.Int(time.Since(r.Begun).Milliseconds())
	} else {
		w.Null()
	}
	w.BulkString("engines")
	w.Map(1)
	w.BulkString("LUA")
	w.Map(2)
	w.BulkString("libraries_count")
	w.Int(int64(libraries))
	w.BulkString("functions_count")
	w.Int(int64(functions))
}

func functionHelp(_ session.Client, _ [][]byte, w *resp.Writer) {
	writeHelp(w, "FUNCTION",
		"DELETE <library>",
		"    Deletes a library.",
		"DUMP",
		"    Returns all libraries as a serialized payload.",
		"FLUSH [ASYNC|SYNC]",
		"    Deletes all libraries.",
		"KILL",
		"    Stops long-running functions that have not written any data.",
		"LIST [LIBRARYNAME <pattern>] [WITHCODE]",
		"    Lists the libraries and their functions.",
		"LOAD [REPLACE] <code>",
		"    Loads a library.",
		"RESTORE <payload> [FLUSH|APPEND|REPLACE]",
		"    Restores libraries from a payload of FUNCTION DUMP.",
		"STATS",
		"    Returns the running function and the number of libraries and functions.")
}
