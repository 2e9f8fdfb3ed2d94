package session

import (
	"cmp"
	"slices"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/session/internal/timers"
)

// Pause starts or extends CLIENT PAUSE for the given duration. what selects the commands to pause, as in node.Pause.
func (h *Host) Pause(what int32, length time.Duration) {
	h.Node.Pause.Extend(what, length, h.resumePaused)
}

// Unpause ends CLIENT PAUSE and resumes the paused clients.
func (h *Host) Unpause() {
	h.Node.Pause.End()
	h.resumePaused()
}

// resumePaused makes the paused sessions of all loops retry their commands.
func (h *Host) resumePaused() {
	for _, l := range h.loops {
		isNeeded := true
		l.transport.Visit(func() { isNeeded = l.mayHavePaused })
		if isNeeded {
			l.transport.Post(l.resumePaused)
		}
	}
}

// resumePaused resumes the loop's paused sessions in the order in which they were paused. It must run on the loop.
func (l *Loop) resumePaused() {
	if !l.mayHavePaused {
		return
	}
	l.mayHavePaused = false
	var paused []wait
	for _, s := range l.sessions {
		if s.waits.kind == forPause {
			paused = append(paused, wait{s, s.waits.id})
		}
	}
	slices.SortFunc(paused, func(a, b wait) int { return cmp.Compare(a.id, b.id) })
	endAll(paused)
}

// isPausing reports whether a CLIENT PAUSE is in effect. Either mode holds back a logged transaction.
func (h *Host) isPausing() bool { return h.Node.Pause.Holds(command.Exec()) }

// neededToPause lists the commands with which a client connects to a node and pauses it. With several shards, the master pauses
// all nodes, and a script that pauses them one by one must not wait for that to end.
var neededToPause = []string{"hello", "auth", "select", "client|setinfo", "client|setname", "client|pause"}

// isPaused reports whether CLIENT PAUSE holds back a command of the client. As in Redis, replicas are never paused.
func (s *session) isPaused(e *Entry, args [][]byte) bool {
	pause := &s.host.Node.Pause
	switch {
	case s.listener.IsReplica():
		return false
	case pause.HoldsAll():
		return !slices.Contains(neededToPause, e.Name) || s.inCluster() || !s.host.Node.Routing.Load().Sharded()
	case e.Descriptor.Name == execName && s.multi != nil && !s.multi.Failed:
		return slices.ContainsFunc(s.multi.Commands, func(q queuedCommand) bool { return s.isPaused(q.Entry, q.Args) })
	}
	return pause.Holds(e.Descriptor) && !s.isReadOnlyScript(e.Descriptor, args)
}

// MayHaveAdmittedWrites reports whether AwaitAdmittedWrites may have to wait.
func (c Client) MayHaveAdmittedWrites() bool {
	return c.s.host.offLoopWrites.Load() != 0 || c.MayConcernAnyLoop(func(l *Loop) bool { return l.permits != 0 })
}

// AwaitAdmittedWrites returns once the writes that passed the gate before a pause have completed, or the pause has ended. It must
// not be called on a loop.
func (h *Host) AwaitAdmittedWrites() {
	for h.isPausing() && !h.Workers.Ending() {
		if h.offLoopWrites.Load() == 0 && slices.Max(Ask(h, func(l *Loop) int { return l.permits })) == 0 {
			return
		}
		time.Sleep(timers.MinPollInterval)
	}
}
