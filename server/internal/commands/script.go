package commands

import (
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// scriptDescriptors describes SCRIPT, which manages a node's script cache. The engine defines EVAL and its variants.
var scriptDescriptors = []session.Descriptor{{
	Name: "SCRIPT", Arity: -2, Group: "scripting", Since: "2.6.0", Summary: "Manages the script cache and running scripts.",
	Sub: []session.Descriptor{
		scriptDescriptor("DEBUG", 3, command.NoScript, "3.2.0", "Not supported: Larder has no script debugger.", scriptDebug),
		scriptDescriptor("EXISTS", -3, command.NoScript|command.Tells, "2.6.0", "Checks whether scripts are in the script cache.", scriptExists, "request_policy:all_shards", "response_policy:agg_logical_and"),
		scriptDescriptor("FLUSH", -2, command.NoScript, "2.6.0", "Empties the script cache.", scriptFlush, tipsAllNodes...),
		scriptDescriptor("HELP", 2, command.Loading|command.Stale, "5.0.0", "Lists the subcommands.", scriptHelp),
		scriptDescriptor("KILL", 2, command.NoScript|command.AllowBusy, "2.6.0", "Stops long-running scripts that have not written any data.", scriptKill, "request_policy:all_shards", "response_policy:one_succeeded"),
		scriptDescriptor("LOAD", 3, command.NoScript|command.Stale, "2.6.0", "Adds a script to the script cache and returns its SHA-1 hash.", scriptLoad, tipsAllNodes...),
		scriptDescriptor("SHOW", 3, command.NoScript|command.Tells, "8.0.0", "Returns the source of a cached script.", scriptShow),
	},
}}

// scriptDescriptor returns the descriptor of a SCRIPT or FUNCTION subcommand.
func scriptDescriptor(name string, arity int, flags command.Flags, since, summary string, run func(session.Client, [][]byte, *resp.Writer), tips ...string) session.Descriptor {
	desc := clientDescriptor(name, arity, flags, since, summary, run, tips...)
	desc.Group = "scripting"
	return desc
}

func scriptLoad(c session.Client, args [][]byte, w *resp.Writer) {
	p := script.ProgramOf(args[2])
	if p.Wrong != "" {
		w.Error(p.Wrong)
		return
	}
	c.Host().Scripts.Load(p)
	w.BulkString(p.Hash)
}

func scriptShow(c session.Client, args [][]byte, w *resp.Writer) {
	if p := c.Host().Scripts.Program(args[2]); p != nil {
		w.BulkString(p.Source())
	} else {
		w.Error("NOSCRIPT No matching script.")
	}
}

func scriptExists(c session.Client, args [][]byte, w *resp.Writer) {
	w.Array(len(args) - 2)
	for _, hash := range args[2:] {
		if c.Host().Scripts.Knows(hash) {
			w.Int(1)
		} else {
			w.Int(0)
		}
	}
}

func scriptFlush(c session.Client, args [][]byte, w *resp.Writer) {
	if len(args) > 3 || len(args) == 3 && !resp.IsWord(args[2], "SYNC") && !resp.IsWord(args[2], "ASYNC") {
		w.Error("ERR SCRIPT FLUSH only support SYNC|ASYNC option")
		return
	}
	c.Host().Scripts.Flush()
	c.Host().Node.FlushCompiledScripts()
	w.Simple(reply.OK)
}

func scriptKill(c session.Client, _ [][]byte, w *resp.Writer) { killScripts(c, false, w) }

// killScripts stops the scripts, or the functions if functions is set. If one of them is being applied, the reply waits until it has
// yielded or been stopped.
func killScripts(c session.Client, functions bool, w *resp.Writer) {
	wait, outcome := c.Host().KillInLog(functions), session.NotBusy
	if c.Host().Running.Kill(functions) > 0 {
		w.Simple(reply.OK)
		return
	}
	answer := func(w *resp.Writer) {
		switch outcome {
		case session.Killed:
			w.Simple(reply.OK)
		case session.Unkillable:
			w.Error("UNKILLABLE Sorry the script already executed write commands against the dataset, or is part of a transaction. " +
				"Run CONFIG SET script-max-steps 1000000 on all nodes. Unless an upgrade awaits its finalization, the shard's leader can also stop it.")
		default:
			w.Error("NOTBUSY No scripts in execution right now.")
		}
	}
	if wait == nil {
		answer(w)
		return
	}
	c.Work(func() { outcome = wait() }, answer)
}

// scriptDebug implements SCRIPT DEBUG. It refuses YES and SYNC. redis-cli --ldb ignores that error, so the next EVAL is
// refused too: it would make changes that redis-server's debugger rolls back. NO succeeds and lifts that refusal.
func scriptDebug(c session.Client, args [][]byte, w *resp.Writer) {
	switch {
	case resp.IsWord(args[2], "NO"):
		c.Traits().Debugs = false
		w.Simple(reply.OK)
	case resp.IsWord(args[2], "YES"), resp.IsWord(args[2], "SYNC"):
		c.Traits().Debugs = true
		w.Error("ERR Larder does not support script debugging")
	default:
		w.Error("ERR Use SCRIPT DEBUG YES/SYNC/NO")
	}
}

func scriptHelp(_ session.Client, _ [][]byte, w *resp.Writer) {
	writeHelp(w, "SCRIPT",
		"DEBUG NO",
		"    Does nothing. Larder has no script debugger.",
		"EXISTS <sha1> [<sha1> ...]",
		"    Checks whether scripts are in the script cache.",
		"FLUSH [ASYNC|SYNC]",
		"    Empties the script cache.",
		"KILL",
		"    Stops long-running scripts that have not written any data.",
		"LOAD <script>",
		"    Adds a script to the script cache and returns its SHA-1 hash.",
		"SHOW <sha1>",
		"    Returns the source of a cached script.")
}
