package coordinator

import (
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/search/budget"
	"github.com/larder-db/larder/search/replica"
	"github.com/larder-db/larder/server/resp"
)

// A cursor is a paused aggregation on the node that began it. It keeps a view of each shard's index, and its memory.
// Between reads, a running query that needs the memory closes it.
const (
	MaxCursors    = 1024 // of a node
	MaxCursorIdle = 5 * time.Minute
	MaxCursorAge  = time.Hour

	defaultCursorRows = 1000
)

const (
	errNoCursor         replyError = "Cursor not found"
	errNoCursorToDelete replyError = "Cursor does not exist"
)

type cursor struct {
	*aggregation
	id          int64
	index       string
	user, limit string // of the caller; another user, or changed permissions, cannot read the cursor
	opened      time.Time
	// expiry closes the cursor. It is nil while a command uses the cursor. The table's lock guards it.
	expiry *time.Timer
	idle   *budget.Idle // set with expiry
}

// cursorTable has the open cursors of a node.
type cursorTable struct {
	memory *budget.Pool
	mu     lock.Leaf
	byID   map[int64]*cursor
}

// add registers a cursor that is in use, under a random ID that any client can represent exactly.
func (t *cursorTable) add(c *cursor, random func() uint64) error {
	for {
		c.id = int64(random()>>11) | 1
		t.mu.Lock()
		full, taken := len(t.byID) >= MaxCursors, t.byID[c.id] != nil
		if !full && !taken {
			if t.byID == nil {
				t.byID = map[int64]*cursor{}
			}
			t.byID[c.id] = c
		}
		t.mu.Unlock()
		if full {
			return fmt.Errorf("this node has %d open cursors; read cursors to their end, or delete them with FT.CURSOR DEL", MaxCursors)
		} else if !taken {
			return nil
		}
	}
}

// take returns an idle cursor for the caller's use, or nil.
func (t *cursorTable) take(id int64, matches func(c *cursor) bool) *cursor {
	t.mu.Lock()
	c := t.byID[id]
	if c == nil || c.expiry == nil || !matches(c) {
		t.mu.Unlock()
		return nil
	}
	c.expiry.Stop()
	c.expiry = nil
	t.mu.Unlock()
	t.memory.Resume(c.idle) // if the pool is calling Close, that finds the cursor in use
	return c
}

// park makes a cursor that is in use idle.
func (t *cursorTable) park(c *cursor) {
	idle := &budget.Idle{}
	idle.Close = func() {
		if t.take(c.id, func(c *cursor) bool { return c.idle == idle }) != nil {
			t.remove(c)
		}
	}
	t.mu.Lock()
	c.idle, c.expiry = idle, time.AfterFunc(min(c.maxIdle, MaxCursorAge-time.Since(c.opened)), idle.Close)
	t.mu.Unlock()
	t.memory.Park(idle)
}

// remove closes a cursor that is in use.
func (t *cursorTable) remove(c *cursor) {
	t.mu.Lock()
	delete(t.byID, c.id)
	t.mu.Unlock()
	c.close()
}

func (t *cursorTable) closeAll() {
	t.mu.Lock()
	var ids []int64
	for id := range t.byID {
		ids = append(ids, id)
	}
	t.mu.Unlock()
	for _, id := range ids {
		if c := t.take(id, func(*cursor) bool { return true }); c != nil {
			t.remove(c)
		}
	}
}

type cursorCounts struct{ all, idle, ofIndex int64 }

func (t *cursorTable) counts(index string) (n cursorCounts) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range t.byID {
		n.all++
		if c.expiry != nil {
			n.idle++
		}
		if c.index == index {
			n.ofIndex++
		}
	}
	return n
}

// openCursor writes the first rows of an aggregation, and keeps it as a cursor. If that fails, it closes a.
func (s *Service) openCursor(caller Caller, args [][]byte, a *aggregation, rows *rowBuffer, w *resp.Writer) error {
	c := &cursor{aggregation: a, index: string(args[1]), user: caller.User, limit: caller.Limits, opened: caller.Arrived}
	size, remote := 4*argumentBytes(args), false // the arguments, and the parsed forms of the query
	for _, p := range a.merger.parts {
		if _, ok := p.rest.(*remoteQuery); ok {
			size, remote = size+replica.PageBytes, true
		}
	}
	err := a.budget.Grow(size)
	if err == nil && remote && s.conns.count() > maxConnections/2 {
		err = fmt.Errorf("searches and cursors use more than %d connections of this node; read cursors to their end, or delete them with FT.CURSOR DEL", maxConnections/2)
	}
	if err == nil {
		err = s.cursors.add(c, s.host.Node.Random)
	}
	if err != nil {
		a.close()
		return err
	}
	a.writeRows(rows, c.id, w)
	s.cursors.park(c)
	return nil
}

// takeCursor returns the cursor that the arguments of FT.CURSOR name, or nil.
func (s *Service) takeCursor(caller Caller, args [][]byte) (*cursor, error) {
	id, err := strconv.ParseInt(string(args[3]), 10, 64)
	if err != nil {
		return nil, replyError("Bad cursor ID")
	}
	return s.cursors.take(id, func(c *cursor) bool {
		return c.index == string(args[2]) && c.user == caller.User && c.limit == caller.Limits
	}), nil
}

// ReadCursor implements FT.CURSOR READ. An error closes the cursor.
func (s *Service) ReadCursor(caller Caller, args [][]byte, w *resp.Writer) error {
	a, count := &arguments{rest: args[4:], option: "COUNT"}, 0
	if a.skip("COUNT") {
		count = a.integer(0, math.MaxInt64)
	}
	if len(a.rest) > 0 {
		return unknownArgument(a.rest[0])
	} else if a.err != nil {
		return a.err
	}
	c, err := s.takeCursor(caller, args)
	if err != nil {
		return err
	} else if c == nil {
		return errNoCursor
	}
	if count > 0 {
		c.count = count
	}
	c.budget.SetDeadline(caller.Arrived.Add(c.timeout))
	c.budget.SetAbandoned(caller.Gone) // a cursor outlives its earlier clients
	rows := newRowBuffer(w)
	defer rows.Reset()
	ended, err := c.readRows(c.count, rows)
	if err == nil && !ended {
		c.writeRows(rows, c.id, w)
		s.cursors.park(c)
		return nil
	}
	defer s.cursors.remove(c)
	if mayRetry(err) { // clients would repeat a command that gets TRYAGAIN or CLUSTERDOWN
		return fmt.Errorf("the cursor has been closed; repeat the query: %s", errorText(err))
	} else if err == nil {
		c.writeRows(rows, 0, w)
	}
	return err
}

// DeleteCursor implements FT.CURSOR DEL.
func (s *Service) DeleteCursor(caller Caller, args [][]byte, w *resp.Writer) error {
	c, err := s.takeCursor(caller, args)
	if err != nil {
		return err
	} else if c == nil {
		return errNoCursorToDelete
	}
	s.cursors.remove(c)
	w.Simple(reply.OK)
	return nil
}
