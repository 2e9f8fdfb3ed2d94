package session

import (
	"bytes"
	"strings"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/internal/waits"
)

// This file reports the commands and the clients that may have delayed others.

// sessionLoad is the load that a session has caused in one tick of its loop.
type sessionLoad struct {
	tick    uint64
	byClass [waits.Write + 1]waits.Load
}

// loopLoad is the load of a loop since its latest tick.
type loopLoad struct {
	tick     uint64
	activity waits.Activity
	busiest  [waits.Write + 1]*session
}

// countLoad adds the commands of a response to the loads of the session and its loop.
func (s *session) countLoad(r *waits.Response) {
	if r.Class == waits.Other {
		return
	}
	own, all := &s.timing.load, &s.loop.timing.load
	if own.tick != all.tick {
		*own = sessionLoad{tick: all.tick}
	}
	load, class := &own.byClass[r.Class], &all.activity.Classes[r.Class]
	load.Add(r.Load)
	class.Total.Add(r.Load)
	if load.Weight() > class.Busiest.Weight() {
		class.Busiest.Load, all.busiest[r.Class] = *load, s
	}
}

// reportActivity is called on each tick.
func (l *Loop) reportActivity() {
	load := &l.timing.load
	for class, s := range load.busiest {
		if s != nil {
			load.activity.Classes[class].Busiest.Client = s.identify()
		}
	}
	load.activity.Tasks = l.host.Node.Internal().Scheduler().TakeActive()
	l.host.Node.Internal().Waits().NoteActivity(load.activity, l.readClock())
	*load = loopLoad{tick: load.tick + 1}
}

// Limits on the text of clients that package waits keeps, in bytes.
const (
	maxReportedName = 128
	maxReportedKey  = 128
)

func (s *session) identify() waits.Client {
	name := s.client.Name
	if len(name) > maxReportedName {
		name = strings.Clone(name[:maxReportedName])
	}
	return waits.Client{Addr: s.clientAddr(), Name: name}
}

// summarize describes a call with the given arguments, which may be nil. For a transaction, it adds the slowest command.
func (s *session) summarize(c *call, args [][]byte) waits.Command {
	summary := waits.Command{Name: strings.ToUpper(c.entry.Name), DB: c.db, Client: s.identify()}
	row := c.entry.Row
	if step := c.exec.slowestStep(); step != nil {
		summary.Name += " with " + strings.ToUpper(step.Entry.Name)
		summary.DB, row, args = step.db, step.Entry.Row, step.Args
	}
	v := s.host.Config.Load()
	keepsArguments := v.SlowlogLogSlowerThan >= 0 && v.SlowlogMaxLen > 0
	if !keepsArguments || len(args) < 2 || !row.ArityOK(len(args)) {
		return summary
	}
	shorten := func(arg []byte) []byte { return arg[:min(int64(len(arg)), v.SlowlogMaxArgBytes, maxReportedKey)] }
	if row.BySHA() || row.ByFunction() {
		summary.Script = string(shorten(args[1]))
	}
	if at, err := row.KeyPositions(args, nil); err == nil && len(at) > 0 {
		summary.Key = bytes.Clone(shorten(args[at[0]]))
	}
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
		summary := n.session.summarize(&n.call, command.Unlogged(b.argsOf(longest)))
		b.loop.host.Node.Internal().Waits().NoteCommand(waits.LongCommand{Command: summary, Took: took, Ended: ended, Alongside: max(inLongCalls-n.took, 0), InLog: true})
	}
}

// reportLongCommand reports a command that has run for long on the loop or on a worker.
func (s *session) reportLongCommand(c *call, o *outcome) {
	s.host.Node.Internal().Waits().NoteCommand(waits.LongCommand{Command: s.summarize(c, o.arguments()), Took: o.took, Ended: s.loop.now()})
}
