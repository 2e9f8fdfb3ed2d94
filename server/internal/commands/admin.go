package commands

import (
	"strconv"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// Flag combinations that several commands share.
const (
	adminFlags         = command.Admin | command.NoScript
	adminLoadingFlags  = command.Admin | command.Loading | command.Stale
	adminAnyStateFlags = command.Admin | command.NoScript | command.Loading | command.Stale
)

// Command tips for commands that cluster clients send to every node.
var (
	tipsPerNode  = []string{"nondeterministic_output", "request_policy:all_nodes", "response_policy:special"}
	tipsAllNodes = []string{"request_policy:all_nodes", "response_policy:all_succeeded"}
)

// adminDescriptors returns the descriptors of the server administration commands.
func (p *Process) adminDescriptors() []session.Descriptor {
	return []session.Descriptor{
		{Name: "TIME", Arity: 1, Flags: command.Loading | command.Stale | command.Fast | command.Tells, Group: "server", Since: "2.6.0",
			Summary: "Returns the server's Unix time as seconds and microseconds.", Tips: []string{"nondeterministic_output"}, Run: timeCommand, Anytime: true},
		{Name: "LASTSAVE", Arity: 1, Flags: command.Loading | command.Stale | command.Fast | command.Tells, Group: "server", Since: "1.0.0", Extra: "admin dangerous",
			Summary: "Returns the Unix time of the last completed checkpoint.", Tips: []string{"nondeterministic_output"}, Run: lastSave},
		{Name: "SAVE", Arity: 1, Flags: adminFlags | command.NoAsyncLoading | command.NoMulti, Group: "server", Since: "1.0.0",
			Summary: "Takes a checkpoint and waits for it to complete.", Run: save},
		{Name: "BGSAVE", Arity: -1, Flags: adminFlags | command.NoAsyncLoading, Group: "server", Since: "1.0.0",
			Summary: "Starts a checkpoint in the background.", Run: bgSave},
		{Name: "BGREWRITEAOF", Arity: 1, Flags: adminFlags | command.NoAsyncLoading, Group: "server", Since: "1.0.0",
			Summary: "Starts a checkpoint in the background, after which the log is truncated.", Run: bgRewriteAOF},
		{Name: "COMPACT", Arity: 1, Flags: adminFlags | command.NoAsyncLoading, Group: "server", Since: "0.4.0",
			Summary: "Reclaims the disk space of deleted data and of the log in the background.", Tips: tipsAllNodes, Run: compact},
		{Name: "SHUTDOWN", Arity: -1, Flags: adminAnyStateFlags | command.NoMulti | command.AllowBusy, Group: "server", Since: "1.0.0",
			Summary: "Stops the server, by default after taking a checkpoint.", Run: p.shutdown},
		{Name: "MONITOR", Arity: 1, Flags: adminAnyStateFlags, Group: "server", Since: "1.0.0",
			Summary: "Streams the commands of this node's clients in real time.", Run: monitor},
		{Name: "LOLWUT", Arity: -1, Flags: command.ReadOnly | command.Fast, Group: "server", Since: "5.0.0",
			Summary: "Returns the server's name and version.", Run: lolwut, Anytime: true},
		{
			Name: "SLOWLOG", Arity: -2, Group: "server", Since: "2.2.12", Summary: "Inspects the slow log.",
			Sub: []session.Descriptor{
				adminSub("GET", -2, adminLoadingFlags|command.Tells, "2.2.12", "Returns the most recent entries of the slow log.", slowlogGet, "request_policy:all_nodes", "nondeterministic_output"),
				adminSub("HELP", 2, command.Loading|command.Stale, "6.2.0", "Lists the subcommands.", slowlogHelp),
				adminSub("LEN", 2, adminLoadingFlags|command.Tells, "2.2.12", "Counts the entries of the slow log.", slowlogLen,
					"request_policy:all_nodes", "response_policy:agg_sum", "nondeterministic_output"),
				adminSub("RESET", 2, adminLoadingFlags, "2.2.12", "Clears the slow log.", slowlogReset, tipsAllNodes...),
			},
		},
		{
			Name: "COMMANDLOG", Arity: -2, Group: "server", Since: "8.1.0", Summary: "Inspects the logs of slow commands, large requests and large replies.",
			Sub: []session.Descriptor{
				adminSub("GET", 4, adminLoadingFlags|command.Tells, "8.1.0", "Returns the most recent entries of a log.", commandlogGet, "request_policy:all_nodes", "nondeterministic_output"),
				adminSub("HELP", 2, command.Loading|command.Stale, "8.1.0", "Lists the subcommands.", commandlogHelp),
				adminSub("LEN", 3, adminLoadingFlags|command.Tells, "8.1.0", "Counts the entries of a log.", commandlogLen,
					"request_policy:all_nodes", "response_policy:agg_sum", "nondeterministic_output"),
				adminSub("RESET", 3, adminLoadingFlags, "8.1.0", "Clears a log.", commandlogReset, tipsAllNodes...),
			},
		},
		{
			Name: "HOTKEYS", Arity: -2, Group: "server", Since: "8.6.0", Summary: "Finds the most used and most expensive keys.",
			Sub: []session.Descriptor{
				adminSub("GET", 2, adminAnyStateFlags|command.Tells, "8.6.0", "Returns the most used keys, or the most expensive ones since HOTKEYS START.", hotkeysGet, tipsPerNode...),
				adminSub("HELP", 2, command.Loading|command.Stale, "8.6.1", "Lists the subcommands.", hotkeysHelp),
				adminSub("RESET", 2, adminAnyStateFlags, "8.6.0", "Clears all hot key statistics.", hotkeysReset, tipsAllNodes...),
				adminSub("START", -2, adminAnyStateFlags, "8.6.0", "Starts measuring CPU time and network traffic per key.", hotkeysStart, tipsAllNodes...),
				adminSub("STOP", 2, adminAnyStateFlags, "8.6.0", "Stops the measurement and keeps its results.", hotkeysStop, tipsAllNodes...),
			},
		},
		{
			Name: "LATENCY", Arity: -2, Group: "server", Since: "2.8.13", Summary: "Inspects latency spikes and command latencies.",
			Sub: []session.Descriptor{
				adminSub("DOCTOR", 2, adminAnyStateFlags|command.Tells, "2.8.13", "Explains the slowest recent requests, and the recorded latency spikes.", latencyDoctor, tipsPerNode...),
				adminSub("GRAPH", 3, adminAnyStateFlags|command.Tells, "2.8.13", "Draws the latency spikes of an event as a text graph.", latencyGraph, tipsPerNode...),
				adminSub("HELP", 2, command.Loading|command.Stale, "2.8.13", "Lists the subcommands.", latencyHelp),
				adminSub("HISTOGRAM", -2, adminAnyStateFlags|command.Tells, "7.0.0", "Returns cumulative latency histograms of commands.", latencyHistogram, tipsPerNode...),
				adminSub("HISTORY", 3, adminAnyStateFlags|command.Tells, "2.8.13", "Returns the recorded latency spikes of an event.", latencyHistory, tipsPerNode...),
				adminSub("LATEST", 2, adminAnyStateFlags|command.Tells, "2.8.13", "Returns the latest and the highest latency spike of each event.", latencyLatest, tipsPerNode...),
				adminSub("RESET", -2, adminAnyStateFlags, "2.8.13", "Clears the latency spikes of some or all events, and returns the number of events cleared.", latencyReset, tipsAllNodes...),
			},
		},
		{
			// MEMORY USAGE is a data command, defined by the engine.
			Name: "MEMORY", Arity: -2, Group: "server", Since: "4.0.0", Summary: "Inspects memory usage.",
			Sub: []session.Descriptor{
				adminSub("DOCTOR", 2, command.Tells, "4.0.0", "Returns a readable report of memory problems.", memoryDoctor, tipsPerShard...),
				adminSub("HELP", 2, command.Loading|command.Stale, "4.0.0", "Lists the subcommands.", memoryHelp),
				adminSub("MALLOC-STATS", 2, command.Tells, "4.0.0", "Returns statistics of the memory allocators.", memoryMallocStats, tipsPerShard...),
				adminSub("PURGE", 2, 0, "4.0.0", "Returns unused memory to the operating system.", memoryPurge,
					"request_policy:all_shards", "response_policy:all_succeeded"),
				adminSub("STATS", 2, command.Tells, "4.0.0", "Returns a breakdown of the server's memory usage.", p.memoryStats, tipsPerShard...),
			},
		},
	}
}

// tipsPerShard are the command tips for commands that return a separate result on each shard.
var tipsPerShard = []string{"nondeterministic_output", "request_policy:all_shards", "response_policy:special"}

// adminSub returns the descriptor of a subcommand in the "server" group.
func adminSub(name string, arity int, flags command.Flags, since, summary string, run func(session.Client, [][]byte, *resp.Writer), tips ...string) session.Descriptor {
	return session.Descriptor{
		Name: name, Arity: arity, Flags: flags, Group: "server", Since: since, Summary: summary, Tips: tips,
		Run: run,
	}
}

func timeCommand(c session.Client, _ [][]byte, w *resp.Writer) {
	now := c.Host().Node.Now()
	w.Array(2)
	w.BulkString(strconv.FormatInt(now.Unix(), 10))
	w.BulkString(strconv.Itoa(now.Nanosecond() / 1000))
}

func lastSave(c session.Client, _ [][]byte, w *resp.Writer) {
	w.Int(c.Host().Node.CheckpointFigures().Last.Unix())
}

const alreadySaving = "ERR Background save already in progress"

func save(c session.Client, args [][]byte, w *resp.Writer) {
	run, err := c.Host().Node.StartCheckpoint()
	if err != nil {
		w.Error(alreadySaving)
		return
	}
	c.Slowly(args, func(_ [][]byte, w *resp.Writer) {
		if err := run(); err != nil {
			w.Error("ERR the checkpoint failed, and the log still holds everything: " + err.Error())
			return
		}
		w.Simple(reply.OK)
	})
}

func bgSave(c session.Client, args [][]byte, w *resp.Writer) {
	if len(args) > 2 || len(args) == 2 && !resp.IsWord(args[1], "SCHEDULE") {
		w.Error(reply.Syntax)
		return
	}
	run, err := c.Host().Node.StartCheckpoint()
	if err != nil {
		w.Error(alreadySaving)
		return
	}
	c.Host().Workers.Run(func() { _ = run() }) // run logs its error and records it for INFO
	w.Simple("Background saving started")
}

// bgRewriteAOF implements BGREWRITEAOF as a checkpoint, after which the log is truncated. A checkpoint that is already
// running may have started before the client's last write, so another one is scheduled after it.
func bgRewriteAOF(c session.Client, _ [][]byte, w *resp.Writer) {
	n := c.Host().Node
	if run, err := n.StartCheckpoint(); err == nil {
		c.Host().Workers.Run(func() { _ = run() }) // run logs its error and records it for INFO
		w.Simple("Background append only file rewriting started")
		return
	}
	if n.Scheduled.CompareAndSwap(false, true) {
		c.Host().Workers.Run(func() {
			_ = n.Checkpoint() // waits for the running checkpoint
			n.Scheduled.Store(false)
			_ = n.Checkpoint()
		})
	}
	w.Simple("Background append only file rewriting scheduled")
}

func compact(c session.Client, _ [][]byte, w *resp.Writer) {
	c.Host().Node.StartCompaction()
	w.Simple("Background compaction started")
}

// shutdownFlags holds the options of SHUTDOWN.
type shutdownFlags struct{ save, noSave, now, force, abort bool }

// parse sets the flags from args and reports whether they are valid together.
func (f *shutdownFlags) parse(args [][]byte) bool {
	for _, a := range args {
		switch {
		case resp.IsWord(a, "SAVE"):
			f.save = true
		case resp.IsWord(a, "NOSAVE"):
			f.noSave = true
		case resp.IsWord(a, "NOW"):
			f.now = true
		case resp.IsWord(a, "FORCE"):
			f.force = true
		case resp.IsWord(a, "ABORT"):
			f.abort = true
		default:
			return false
		}
	}
	return !(f.save && f.noSave) && !(f.abort && (f.save || f.noSave || f.now || f.force))
}

// shutdown implements SHUTDOWN. No data is lost with or without a checkpoint, which only saves the next start from
// replaying the log. NOW skips shutdown-delay. A shutdown cannot be aborted.
func (p *Process) shutdown(c session.Client, args [][]byte, w *resp.Writer) {
	var f shutdownFlags
	if !f.parse(args[1:]) {
		w.Error(reply.Syntax)
		return
	}
	if f.abort {
		w.Error("ERR No shutdown in progress.")
		return
	}
	c.Host().Log.Info("shutdown requested by a client", "client", c.ID(), "addr", c.Addr())
	stop := func(save bool) {
		c.CloseAfterReply()
		if f.now && p.SkipShutdownDelay != nil {
			p.SkipShutdownDelay()
		}
		p.stop(save)
	}
	if f.noSave {
		stop(false)
		return
	}
	var err error
	c.Work(func() { err = c.Host().Node.Checkpoint() }, func(w *resp.Writer) {
		if err != nil && !f.force {
			w.Error("ERR Errors trying to SHUTDOWN. Check logs.")
			return
		}
		stop(err == nil)
	})
}

func lolwut(_ session.Client, _ [][]byte, w *resp.Writer) {
	w.Verbatim("txt", "Larder ver. "+node.Version+", Redis ver. "+RedisVersion+"\n")
}

func monitor(c session.Client, _ [][]byte, w *resp.Writer) {
	if c.IsInExec() {
		w.Error("ERR MONITOR isn't allowed for DENY BLOCKING client")
		return
	}
	if c.Monitor() {
		w.Simple(reply.OK)
	}
}
