package session

import (
	"cmp"
	"slices"
	"time"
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
		l.transport.Post(l.resumePaused)
	}
}

// awaitUnpause blocks the session until the pause ends. It always returns false, so that the command is retried.
func (s *session) awaitUnpause() bool {
	s.expiryApplied = false // more keys may expire during the pause
	s.block(forPause, nil)
	return false
}

// resumePaused resumes the loop's paused sessions in the order in which they were paused. It must run on the loop.
func (l *Loop) resumePaused() {
	var paused []wait
	for _, s := range l.sessions {
		if s.waits.kind == forPause {
			paused = append(paused, wait{s, s.waits.id})
		}
	}
	slices.SortFunc(paused, func(a, b wait) int { return cmp.Compare(a.id, b.id) })
	endAll(paused)
}

// queuedWrites reports whether the open transaction has a command that CLIENT PAUSE WRITE holds back.
func (s *session) queuedWrites() bool {
	return slices.ContainsFunc(s.multi.queue, func(q queuedCommand) bool {
		return s.host.Node.Pause.Holds(q.entry.Row) && !s.isReadOnlyScript(q.entry.Row, q.args)
	})
}
