package tracking

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/server/internal/access/acl"
)

// testHost has two event loops, whose posted functions run when a test asks for messages.
type testHost struct {
	table     *Table
	maxKeys   int64
	observing bool
	now       time.Duration
	posted    []func()
	conns     map[uint64]*testConn
}

func newHost() *testHost {
	h := &testHost{conns: map[uint64]*testConn{}, now: time.Hour}
	h.table = NewTable(h, 2, func() time.Duration { return h.now })
	return h
}

func (h *testHost) MaxKeys() int64       { return h.maxKeys }
func (h *testHost) Observe(on bool)      { h.observing = on }
func (h *testHost) Post(_ int, f func()) { h.posted = append(h.posted, f) }

func (h *testHost) Conn(_ int, id uint64) Conn {
	if c := h.conns[id]; c != nil {
		return c
	}
	return nil
}

// change reports that the client by, or none if it is 0, has changed keys in shard 1.
func (h *testHost) change(by uint64, keys ...string) {
	for _, key := range keys {
		h.table.Invalidate(1, 0, []byte(key), by)
	}
}

type testAccount struct{ user *acl.User }

func (a testAccount) User() *acl.User { return a.user }

var (
	rules          = acl.Rules{Commands: rights.NewTable(nil)}
	defaultAccount = testAccount{rules.Default("")}
)

type testConn struct {
	Client
	ID         uint64
	isNode     bool
	host       *testHost
	account    testAccount
	resp2      bool
	subscribed bool
	ownChanges int
	received   []string
}

func (h *testHost) connect() *testConn {
	id := uint64(len(h.conns) + 1)
	h.conns[id] = &testConn{ID: id, host: h, account: defaultAccount}
	return h.conns[id]
}

// track connects a client with tracking on, which has read keys.
func (h *testHost) track(o Options, keys ...string) *testConn {
	c := h.connect()
	c.TurnOn(h.table, c, o)
	for _, key := range keys {
		c.readKey(key, false)
	}
	return c
}

func (c *testConn) Tracking() *Client  { return &c.Client }
func (c *testConn) Account() Account   { return c.account }
func (c *testConn) RESP3() bool        { return !c.resp2 }
func (c *testConn) IsSubscribed() bool { return c.subscribed }
func (c *testConn) NoteOwnChange()     { c.ownChanges++ }

func (c *testConn) Deliver(head, body []byte) {
	c.received = append(c.received, string(head)+string(body))
}

// take runs the loops, and returns the client's new messages.
func (c *testConn) take() (messages []string) {
	for h := c.host; len(h.posted) > 0; h.posted = h.posted[1:] {
		h.posted[0]()
	}
	messages, c.received = c.received, nil
	return messages
}

// expect checks the client's new messages, without their types and lengths. A null is "_".
func (c *testConn) expect(t *testing.T, want ...string) {
	t.Helper()
	var got []string
	for _, m := range c.take() {
		got = append(got, words(m))
	}
	if !slices.Equal(got, want) {
		t.Errorf("client %d received %q, want %q", c.ID, got, want)
	}
}

func words(message string) string {
	isHeader := func(line string) bool { return strings.ContainsAny(line[:1], ">*$") }
	return strings.Join(slices.DeleteFunc(strings.Fields(message), isHeader), " ")
}

func (c *testConn) Identity() Identity {
	return Identity{ID: c.ID, Loop: int(c.ID % 2), IsNode: c.isNode}
}

func (c *testConn) readKey(key string, followsWrite bool) {
	c.TrackKeys([][]byte{[]byte(key)}, []int{0}, followsWrite)
}
