package session

import (
	"strings"
	"time"

	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/observe/stats"
	"github.com/larder-db/larder/server/internal/observe/waits"
)

// This file reports the commands and the clients that may have delayed others.

// reportActivity is called on each tick.
func (l *Loop) reportActivity() {
	activity := l.timing.TakeActivity()
	activity.Tasks = l.host.Node.Scheduler().TakeActive()
	l.host.Node.Waits().NoteActivity(activity, l.readClock())
}

// summarize describes a call with the given arguments, which may be nil. For a transaction, it adds the slowest command.
func (c *call) summarize(args [][]byte, client waits.Client, v *config.Values) waits.Command {
	summary := waits.Command{Name: strings.ToUpper(c.entry.Name), DB: c.db, Client: client}
	desc := c.entry.Descriptor
	if step := c.exec.slowestStep(); step != nil {
		summary.Name += " with " + strings.ToUpper(step.Entry.Name)
		summary.DB, desc, args = step.db, step.Entry.Descriptor, step.Args
	}
	stats.Summarize(&summary, desc, args, v)
	return summary
}

// slowestStep returns the data command that has taken longest, or nil. x may be nil.
func (x *execution) slowestStep() (slowest *execStep) {
	if x == nil {
		return nil
	}
	for i := range x.steps {
		if q := &x.steps[i]; q.isData && (slowest == nil || q.result.took > slowest.result.took) {
			slowest = q
		}
	}
	return slowest
}

// reportLongestCall reports the call that has held the shard longest. If it has taken most of the batch's time, the loading of
// cold data counts as its own too.
func (b *batch) reportLongestCall() {
	var elapsed, ended, inLongCalls time.Duration
	longest := -1
	for i := range b.pending {
		n := &b.pending[i]
		elapsed += n.took
		if n.took >= waits.MinLongCommand {
			inLongCalls += n.took
		}
		if n.session != b.loop.discard && (longest < 0 || n.took > b.pending[longest].took) {
			longest, ended = i, b.timing.firstCall+elapsed
		}
	}
	if longest < 0 {
		return
	}
	n := &b.pending[longest]
	took := n.took
	if 2*took >= elapsed {
		took += b.timing.loading
	}
	if took >= waits.MinLongCommand {
		summary := n.summarize(b.sentArgs(longest), timedClient{n.session}.Identify(), b.loop.host.Config.Load())
		b.loop.host.Node.Waits().NoteCommand(waits.LongCommand{Command: summary, Took: took, Ended: ended, Alongside: max(inLongCalls-n.took, 0), InLog: true})
	}
}
