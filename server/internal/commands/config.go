package commands

import (
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// configDescriptors returns the descriptor of CONFIG. Subcommands that access files or may wait for a lock run on a worker.
func (p *Process) configDescriptors() []session.Descriptor {
	return []session.Descriptor{
		{
			Name: "CONFIG", Arity: -2, Group: "server", Since: "2.0.0", Summary: "Reads and changes the configuration.",
			Sub: []session.Descriptor{
				configDescriptor("GET", -3, adminConnectionFlags|command.Tells, "2.0.0", "Returns the values of the directives that match glob patterns.", configGet),
				configDescriptor("HELP", 2, command.Loading|command.Stale, "5.0.0", "Lists the subcommands.", configHelp),
				configDescriptor("RESETSTAT", 2, adminConnectionFlags, "2.0.0", "Resets the statistics that INFO reports.", p.configResetStat),
				configDescriptor("REWRITE", 2, adminConnectionFlags, "2.8.0", "Writes the current configuration to the configuration file.", configRewrite),
				configSetDescriptor(),
			},
		},
	}
}

// configDescriptor returns the descriptor of a CONFIG subcommand.
func configDescriptor(name string, arity int, flags command.Flags, since, summary string, run func(session.Client, [][]byte, *resp.Writer), tips ...string) session.Descriptor {
	desc := clientDescriptor(name, arity, flags, since, summary, run, tips...)
	desc.Group = "server"
	return desc
}

// configSetDescriptor returns the descriptor of CONFIG SET.
func configSetDescriptor() session.Descriptor {
	desc := configDescriptor("SET", -4, adminConnectionFlags, "2.0.0", "Sets one or more directives atomically.", configSet,
		"request_policy:all_nodes", "response_policy:all_succeeded")
	desc.Secret = func(args [][]byte) func(int) bool {
		return func(i int) bool {
			return i > 2 && config.IsSecret(string(args[i-1]), string(args[i])) && (i%2 == 1 || len(args)%2 == 1)
		}
	}
	return desc
}

func configHelp(_ session.Client, _ [][]byte, w *resp.Writer) {
	writeHelp(w, "CONFIG",
		"GET <pattern> [<pattern> ...]",
		"    Returns the values of the directives that match the glob patterns.",
		"RESETSTAT",
		"    Resets the statistics that INFO reports.",
		"REWRITE",
		"    Writes the current configuration to the configuration file.",
		"SET <directive> <value> [<directive> <value> ...]",
		"    Sets one or more directives atomically.")
}

func configGet(c session.Client, args [][]byte, w *resp.Writer) {
	patterns := make([]string, len(args)-2)
	for i, a := range args[2:] {
		patterns[i] = string(a)
	}
	pairs := c.Host().GetConfig(patterns...)
	w.Map(len(pairs))
	for _, p := range pairs {
		w.BulkString(p.Name)
		w.BulkString(p.Value)
	}
}

func configSet(c session.Client, args [][]byte, w *resp.Writer) {
	if len(args)%2 != 0 {
		w.Error(reply.Syntax)
		return
	}
	var pairs []config.Pair
	for i := 2; i < len(args); i += 2 {
		pairs = append(pairs, config.Pair{Name: string(args[i]), Value: string(args[i+1])})
	}
	srv := c.Host()
	withdraw := announceScriptLimit(c, pairs)
	runAndReplyOK(c, func() error {
		defer withdraw()
		if err := srv.SetConfig(pairs, c.IsLocal()); err != nil {
			return err
		}
		for _, w := range srv.Config.Idle(pairs) {
			srv.Log.Warn("configuration", "note", w.String())
		}
		return nil
	})
}

// announceScriptLimit applies a CONFIG SET of only script-max-steps to the running scripts at once, until withdraw is called. The
// command itself may have to wait for an earlier change of the configuration, which waits for such a script.
func announceScriptLimit(c session.Client, pairs []config.Pair) (withdraw func()) {
	steps, err := strconv.ParseInt(pairs[0].Value, 10, 64)
	isLimit := len(pairs) == 1 && strings.EqualFold(pairs[0].Name, "script-max-steps")
	if !isLimit || err != nil || c.Host().Config.Check(pairs, c.IsLocal()) != nil {
		return func() {}
	}
	return c.Host().Node.AnnounceScriptLimit(steps)
}

func configRewrite(c session.Client, _ [][]byte, _ *resp.Writer) {
	runAndReplyOK(c, c.Host().RewriteConfig)
}

// runAndReplyOK runs do on a worker and replies OK, or with the error's text, which must include the error code.
func runAndReplyOK(c session.Client, do func() error) {
	var err error
	c.Work(func() { err = do() }, func(w *resp.Writer) {
		if err != nil {
			w.Error(err.Error())
			return
		}
		w.Simple(reply.OK)
	})
}

// configResetStat implements CONFIG RESETSTAT.
func (p *Process) configResetStat(c session.Client, _ [][]byte, _ *resp.Writer) {
	session.Gather(c, func(l *session.Loop) struct{} {
		l.ResetStats()
		return struct{}{}
	}, func(_ []struct{}, w *resp.Writer) {
		p.resetStats(c.Host())
		w.Simple(reply.OK)
	})
}

// resetStats clears the statistics that are not kept by the event loops.
func (p *Process) resetStats(h *session.Host) {
	h.Errors.Reset()
	h.QueryLimitDisconnects.Store(0)
	h.OutputLimitDisconnects.Store(0)
	h.Scripts.Evicted.Store(0)
	h.Node.Expired.Store(0)
	h.Node.Redelivered().Store(0)
	h.Node.DoubtfulPops().Store(0)
	h.Node.Outbox().ResetPops.Store(0)
	h.Node.ExpiredIn.Reset()
	for _, sh := range h.Node.Local() {
		sh.Engine.Keys().ExpiredFieldCount(true)
	}
	h.Node.ResetEvictions()
	h.Node.SlotCounters().Reset(func(uint16) bool { return true })
	h.Node.Each(func(sh *node.Shard) { sh.Engine.Keys().ResetColdReads() })
	p.Accepted.Store(0)
	p.Refused.Store(0)
	for i := range h.Accounts.Denied {
		h.Accounts.Denied[i].Store(0)
	}
	h.Accounts.DeniedDatabase.Store(0)
	h.Accounts.DeniedCertificate.Store(0)
	h.ResetUserUsage()
	h.Node.Expiry.Spent.Store(0)
	h.Node.Expiry.Capped.Store(0)
	h.Node.WriteDelays.Commands.Store(0)
	h.Node.WriteDelays.Time.Store(0)
	h.Node.Member.ResetTraffic()
}
