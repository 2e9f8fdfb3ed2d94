package session

import (
	"time"

	"github.com/larder-db/larder/server/config"
)

// Many client libraries write a whole pipeline before they read the first reply, so a session keeps running commands
// while replies are unread. These limits apply:
//
//   - A client gets at most maxIterationOutput bytes per event loop iteration, so that other clients are served in
//     between.
//   - client-output-buffer-limit limits each client by class, and closes the connection when it is exceeded.
//   - maxmemory-clients limits the unread replies of all clients together. One client's share is unreadShareFactor
//     times the memory that is still free below that limit. So a single client can use most of it, many clients share
//     it, and some always remains for the next one.
//   - A client beyond its share is throttled: it runs no further commands until it has read. If it reads nothing for
//     Host.ReadPatience, it is disconnected, because a client that sends everything first would never read. Push
//     messages cannot be throttled, so they disconnect it immediately. CLIENT NO-EVICT exempts a client from both.
//
// The first 256 KiB of a client's unread replies are in the heap and reduce the fronts' budget (governor.Budgets). The rest
// is in the spool (reply_spool.go), which has its own part of maxmemory and overflows to disk.

const (
	maxIterationOutput = 1 << 20  // bytes per client and event loop iteration
	minClientUnread    = 64 << 10 // bytes that a client may always leave unread
	unreadShareFactor  = 3
	// Unread replies may use 1/unreadMemoryDivisor of maxmemory or, if that is unset, of the machine's memory.
	unreadMemoryDivisor = 4
	// minTotalUnread is the lower bound on that amount.
	minTotalUnread = 32 << 20
	// assumedMachineMemory is used if the machine's memory is unknown.
	assumedMachineMemory = 4 << 30

	// defaultReadTimeout is how long a throttled client may read nothing before it is disconnected.
	defaultReadTimeout = 5 * time.Second
	// spillTimeoutFactor multiplies that time while replies are spilled to disk and there is room for more.
	spillTimeoutFactor = 12
)

// unreadState is a session's state for throttling its output.
type unreadState struct {
	iteration    uint64    // the event loop iteration to which quota applies
	quota        int       // unread bytes beyond which the session waits for the next iteration
	deferred     bool      // the session is in Loop.deferred
	throttled    bool      // the session is in Loop.throttled
	lastUnread   int       // unread bytes when the client was last found beyond its share
	stalledSince time.Time // since when it has read nothing while beyond its share, or zero
}

// totalUnreadLimit returns the memory limit for the unread replies of all clients. machine is the machine's memory, or
// 0 if unknown.
func totalUnreadLimit(v *config.Values, machine int64) int64 {
	c := v.MaxMemoryClients
	switch {
	case c.Percent > 0 && v.MaxMemory.Bytes > 0:
		return v.MaxMemory.Bytes / 100 * int64(c.Percent)
	case c.Bytes > 0:
		return c.Bytes
	case v.MaxMemory.Bytes > 0:
		return max(v.MaxMemory.Bytes/unreadMemoryDivisor, minTotalUnread)
	case machine > 0:
		return max(machine/unreadMemoryDivisor, minTotalUnread)
	}
	return assumedMachineMemory / unreadMemoryDivisor
}

// unreadShare returns how many bytes one client may currently leave unread.
func (h *Host) unreadShare() int {
	if h.spillIsShort() {
		return minClientUnread
	}
	free := totalUnreadLimit(h.Config.Load(), h.Config.Memory()) - h.Net.Unread()
	return int(max(unreadShareFactor*free, minClientUnread))
}

// throttleOutput reports whether a client with this many unread bytes must stop running commands for now. If so, it
// schedules the session to be resumed.
func (s *session) throttleOutput(unread int) bool {
	l, u := s.loop, &s.unread
	if u.iteration != l.iteration {
		u.iteration, u.quota = l.iteration, unread+maxIterationOutput
	}
	if unread > u.quota {
		s.deferToNextIteration()
		return true
	}
	return !s.withinUnreadShare(unread)
}

// withinUnreadShare reports whether a client with this many unread bytes is within its share. If not, it schedules
// another check for the next tick.
func (s *session) withinUnreadShare(unread int) bool {
	if unread <= s.loop.uncheckedUnread || s.client.NoEvict || unread <= s.host.unreadShare() {
		return true
	}
	if !s.unread.throttled {
		s.unread.throttled = true
		s.loop.throttled = append(s.loop.throttled, s)
	}
	return false
}

// deferToNextIteration schedules a session that has used up its turn or its output quota.
func (s *session) deferToNextIteration() {
	if s.unread.deferred {
		return
	}
	l := s.loop
	s.unread.deferred = true
	l.deferred = append(l.deferred, s)
	if len(l.deferred) == 1 {
		l.transport.Post(l.resumeSessions)
	}
}

// resumeDeferred resumes the sessions that used up their turn or their output quota in an earlier iteration.
func (l *Loop) resumeDeferred() {
	list := l.deferred
	l.deferred = nil
	for _, s := range list {
		s.unread.deferred = false
		s.resumeCommands()
	}
}

// checkUnread closes clients that are beyond their share and do not read, and lets throttled sessions try again. It is
// called on each tick.
func (l *Loop) checkUnread(now time.Time) {
	h := l.host
	room := h.unreadShare()
	l.uncheckedUnread = min(max(room/unreadShareFactor/64, minClientUnread), maxIterationOutput)
	if h.Net.Unread() > int64(room) || len(l.throttled) > 0 { // otherwise no client can be beyond its share
		for _, s := range l.sessions {
			s.checkUnread(room, now)
		}
	}
	list := l.throttled
	l.throttled = nil
	for _, s := range list {
		s.unread.throttled = false
		s.resumeCommands()
	}
}

// checkUnread closes the client if it has more than room unread bytes and has read nothing for too long.
func (s *session) checkUnread(room int, now time.Time) {
	u, unread := &s.unread, s.conn.OutputBuffered()
	timeout := s.host.ReadPatience
	if room > minClientUnread && s.host.Spool.OnDisk() > 0 {
		timeout *= spillTimeoutFactor
	}
	switch {
	case unread <= room || s.client.NoEvict:
		u.stalledSince = time.Time{}
		return
	case u.stalledSince.IsZero() || unread < u.lastUnread:
		u.stalledSince = now
	case now.Sub(u.stalledSince) > timeout:
		s.host.Log.Warn("closing a client that does not read its replies while reply memory is short: make it read while it sends, or raise maxmemory-clients",
			"client", s.conn.ID(), "addr", s.clientAddr(), "unread_bytes", unread)
		s.host.Evicted.Add(1)
		s.conn.Close()
	}
	u.lastUnread = unread
}
