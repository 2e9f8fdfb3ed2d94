package session

import (
	"time"

	"github.com/larder-db/larder/server/config"
)

// Many client libraries write a whole pipeline before they read the first reply. So a session goes on taking commands while replies
// wait for its client. Limits of the replies:
//
//   - In a turn of the loop a client is given turnOutput bytes, and the rest in the next turns: other clients are served in between.
//   - client-output-buffer-limit bounds each client of a class, and closes its connection beyond that.
//   - The unread replies of all clients together have a bound (maxmemory-clients). A client may have unreadShare times as much unread as
//     is still free below it. So one alone may take most of the memory, many share it, and there is always some for the next one.
//   - A client that is beyond its share is held back: no further command is taken until it has read. If it reads nothing for ReadPatience,
//     its connection is closed, since a client that sends all first would never read. Messages cannot be held back: they close it at once.
//     CLIENT NO-EVICT exempts a client from both.
//
// Beyond the first 256 KiB of each client, unread replies are in the spool (spooling.go), which has its own part of maxmemory and
// overflows to disk. The first 256 KiB are in the heap, and reduce the fronts' budget (node.divide).

const (
	turnOutput  = 1 << 20  // what a client is given in a turn, before the rest waits for the next
	leastUnread = 64 << 10 // what a client may have unread in any case
	unreadShare = 3
	// unreadPart is the part of maxmemory, or without that of the machine's memory, that unread replies may take.
	unreadPart = 4
	// leastAllUnread is what they may take at least.
	leastAllUnread = 32 << 20
	// unknownMachine stands for the machine's memory where it is not known.
	unknownMachine = 4 << 30

	// readPatience is how long a client that is held back may read nothing.
	readPatience = 5 * time.Second
	// spillPatienceFactor multiplies that time for a client whose surplus is on disk, while there is room for it.
	spillPatienceFactor = 12
)

// unreadState is what a session notes of its client's unread replies.
type unreadState struct {
	turn  uint64    // of the loop, in which most holds
	most  int       // what may be unread before the rest waits for the next turn
	later bool      // the session goes on in the next turn
	held  bool      // it is in loop.heldBack
	seen  int       // what was unread when the client was found beyond its share last
	since time.Time // since when it has read nothing, beyond its share; zero: it is within
}

// unreadBound is how much memory unread replies may take, all together.
func unreadBound(v *config.Values, machine int64) int64 {
	c := v.MaxMemoryClients
	switch {
	case c.Percent > 0 && v.MaxMemory.Bytes > 0:
		return v.MaxMemory.Bytes / 100 * int64(c.Percent)
	case c.Bytes > 0:
		return c.Bytes
	case v.MaxMemory.Bytes > 0:
		return max(v.MaxMemory.Bytes/unreadPart, leastAllUnread)
	case machine > 0:
		return max(machine/unreadPart, leastAllUnread)
	}
	return unknownMachine / unreadPart
}

// unreadRoom is how much one client may have unread now.
func (h *Host) unreadRoom() int {
	if h.spillIsShort() {
		return leastUnread
	}
	free := unreadBound(h.Config.Load(), h.Config.Memory()) - h.Net.Unread()
	return int(max(unreadShare*free, leastUnread))
}

// isHeldBack says whether a client with so much unread is to be given no further reply now. Something then has the session go on.
func (s *session) isHeldBack(unread int) bool {
	l, u := s.loop, &s.unread
	if u.turn != l.turn {
		u.turn, u.most = l.turn, unread+turnOutput
	}
	if unread > u.most {
		if !u.later {
			u.later = true
			if l.later = append(l.later, s); len(l.later) == 1 {
				l.transport.Post(l.resumeSessions)
			}
		}
		return true
	}
	return !s.hasRoom(unread)
}

// hasRoom says whether a client with so much unread is within its share. If not, the session goes on once it is.
func (s *session) hasRoom(unread int) bool {
	if unread <= s.loop.easyUnread || s.client.NoEvict || unread <= s.host.unreadRoom() {
		return true
	}
	if !s.unread.held {
		s.unread.held = true
		s.loop.heldBack = append(s.loop.heldBack, s)
	}
	return false
}

// nextShare has sessions go on that had their part of an earlier turn.
func (l *Loop) nextShare() {
	list := l.later
	l.later = nil
	for _, s := range list {
		s.unread.later = false
		s.resumeCommands()
	}
}

// lookAtUnread is called at each tick. It closes clients that are beyond their share and do not read, and has those go on that are within.
func (l *Loop) lookAtUnread(now time.Time) {
	h := l.host
	room := h.unreadRoom()
	l.easyUnread = min(max(room/unreadShare/64, leastUnread), turnOutput)
	if h.Net.Unread() > int64(room) || len(l.heldBack) > 0 { // else nobody can be beyond its share
		for _, s := range l.sessions {
			s.lookAtUnread(room, now)
		}
	}
	list := l.heldBack
	l.heldBack = nil
	for _, s := range list {
		s.unread.held = false
		s.resumeCommands()
	}
}

func (s *session) lookAtUnread(room int, now time.Time) {
	u, unread := &s.unread, s.conn.OutputBuffered()
	patience := s.host.ReadPatience
	if room > leastUnread && s.host.Spool.OnDisk() > 0 {
		patience *= spillPatienceFactor
	}
	switch {
	case unread <= room || s.client.NoEvict:
		u.since = time.Time{}
		return
	case u.since.IsZero() || unread < u.seen:
		u.since = now
	case now.Sub(u.since) > patience:
		s.host.Log.Warn("closing a client that does not read its replies, while memory for replies is short: it should read while it sends, or maxmemory-clients be larger",
			"client", s.conn.ID(), "addr", s.peer(), "unread_bytes", unread)
		s.host.Evicted.Add(1)
		s.conn.Close()
	}
	u.seen = unread
}
