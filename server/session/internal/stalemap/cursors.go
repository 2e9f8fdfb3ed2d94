package stalemap

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/search/index"
)

// A client scans a cluster by scanning each master. If a master lost a shard during its iteration and skipped it, no other
// iteration might cover that shard. An iteration therefore has a scope: the slots that the node served when it began. It
// reads the slots that it has lost since from its own replica, or fails if it has none.
//
// A cursor has no spare bits, so the node remembers the scopes of the cursors that it has returned. An unknown cursor,
// such as one from before a restart, gets the slots of all local replicas. Its iteration may then return keys of other masters too.
// Iterations with different scopes can reach the same position. The later one then gets an alias: a cursor just below that position,
// which at worst repeats a key once the node has forgotten it.

const (
	maxScanCursors = 1 << 15 // per generation
	maxScanScopes  = 1 << 10 // distinct scopes per generation
)

// ScanScopes has the scopes of the cursors that a node has returned recently, in two generations. It is safe for concurrent use.
type ScanScopes struct {
	mu struct {
		lock.Leaf
		current, previous map[uint64]issuedCursor
		distinct          map[index.Slots]*index.Slots // those of the current generation
		latest            *index.Slots                 // one of distinct, or nil; saves hashing it
	}
}

// issuedCursor describes the iterations that have received a cursor.
type issuedCursor struct {
	scope    *index.Slots // nil if the cursor is unknown
	position uint64       // the cursor at which they continue
}

// Find returns the scope of a cursor, or nil, and the position at which it continues. The cursor stays known, because a client may
// repeat its request.
func (s *ScanScopes) Find(cursor uint64) (scope *index.Slots, position uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.findLocked(cursor)
	return c.scope, c.position
}

func (s *ScanScopes) findLocked(cursor uint64) issuedCursor {
	if c, ok := s.mu.current[cursor]; ok {
		return c
	}
	return s.mu.previous[cursor]
}

// Issue returns the cursor for an iteration that continues at position, which is not 0. It tries at most one alias for each known scope.
func (s *ScanScopes) Issue(position uint64, scope *index.Slots) (cursor uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for cursor = position; cursor != 0 && keyspace.CursorPosition(cursor) <= keyspace.CursorPosition(position); cursor-- {
		if c := s.findLocked(cursor); c.scope == nil || c.position == position && (c.scope == scope || *c.scope == *scope) {
			s.storeLocked(cursor, issuedCursor{scope, position})
			return cursor
		}
	}
	delete(s.mu.current, position)
	delete(s.mu.previous, position)
	return position
}

func (s *ScanScopes) storeLocked(cursor uint64, c issuedCursor) {
	if s.mu.current == nil || len(s.mu.current) >= maxScanCursors || len(s.mu.distinct) >= maxScanScopes {
		s.mu.previous, s.mu.current, s.mu.distinct = s.mu.current, map[uint64]issuedCursor{}, map[index.Slots]*index.Slots{}
		s.mu.latest = nil
	}
	if c.scope != s.mu.latest {
		if same := s.mu.distinct[*c.scope]; same != nil {
			c.scope = same
		} else {
			s.mu.distinct[*c.scope] = c.scope
		}
		s.mu.latest = c.scope
	}
	s.mu.current[cursor] = c
}
