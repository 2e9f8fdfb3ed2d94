package session

import (
	"time"

	"github.com/larder-db/larder/internal/search/index"
	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/server/internal/forwarding/gather"
)

// A client scans a cluster by scanning each master. If a master lost a shard during its iteration and skipped it, no other
// iteration might cover that shard. An iteration therefore has a scope: the slots that the node served when it began. It
// reads the slots that it has lost since from its own replica, or fails if it has none.
//
// A cursor has no spare bits, so the node remembers the scopes of the cursors that it has returned. An unknown cursor,
// such as one from before a restart, gets the slots of all local replicas. Its iteration may then return keys of other masters too.

const (
	maxScanCursors  = 1 << 15 // per generation
	maxScanScopes   = 1 << 10 // distinct scopes per generation
	scanCursorShare = 10 * time.Minute
)

// scanScopes has the scopes of the cursors that a node has returned recently, in two generations.
type scanScopes struct {
	mu struct {
		lock.Leaf
		current, previous map[uint64]issuedCursor
		distinct          map[index.Slots]*index.Slots // those of the current generation
	}
}

// issuedCursor describes the iterations that have received a cursor. Iterations with different scopes may receive the same
// one. They then share the union of the scopes, unless the earlier ones have continued or are older than scanCursorShare.
type issuedCursor struct {
	scope   *index.Slots
	waiting int           // iterations that have not continued yet
	at      time.Duration // uptime
}

func (s *scanScopes) findLocked(cursor uint64) issuedCursor {
	if c, ok := s.mu.current[cursor]; ok {
		return c
	}
	return s.mu.previous[cursor]
}

// resume returns the scope of the iteration that continues at a cursor, or nil if the cursor is unknown. The cursor stays
// known, because the client may repeat its request.
func (s *scanScopes) resume(cursor uint64) *index.Slots {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.findLocked(cursor)
	if c.waiting > 0 {
		c.waiting--
		s.storeLocked(cursor, c)
	}
	return c.scope
}

// issue records that an iteration with the given scope receives a cursor.
func (s *scanScopes) issue(cursor uint64, scope *index.Slots, now time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := issuedCursor{scope: scope, waiting: 1, at: now}
	if c := s.findLocked(cursor); c.waiting > 0 && now-c.at < scanCursorShare {
		if next.waiting += c.waiting; *c.scope != *scope {
			next.scope, next.at = scope.Union(c.scope), c.at
		}
	}
	s.storeLocked(cursor, next)
}

func (s *scanScopes) storeLocked(cursor uint64, c issuedCursor) {
	if s.mu.current == nil || len(s.mu.current) >= maxScanCursors || len(s.mu.distinct) >= maxScanScopes {
		s.mu.previous, s.mu.current, s.mu.distinct = s.mu.current, map[uint64]issuedCursor{}, map[index.Slots]*index.Slots{}
	}
	if same := s.mu.distinct[*c.scope]; same != nil {
		c.scope = same
	} else {
		s.mu.distinct[*c.scope] = c.scope
	}
	s.mu.current[cursor] = c
}

// scanInterrupted is the error of an iteration that cannot cover its scope.
const scanInterrupted = "ERR slots that this iteration has not reached yet have moved to another node: get the list of masters again, and restart the scan"

// scanScope returns the scope of the iteration that a cursor belongs to.
func (m *master) scanScope(cursor uint64) *index.Slots {
	if cursor == 0 {
		return gather.SlotsWhere(func(slot int) bool { return m.shardOf(slot) != 0 })
	}
	if scope := m.host.scanScopes.resume(cursor); scope != nil {
		return scope
	}
	return gather.SlotsWhere(func(slot int) bool { return m.routing.OwnerIn(0, slot).Local != nil })
}
