package tracking

import (
	"slices"
	"strings"
	"sync/atomic"

	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/server/internal/access/acl"
	"github.com/larder-db/larder/server/resp"
)

// Options are the options of CLIENT TRACKING ON.
type Options struct {
	Redirect              uint64 // ID of the client that receives the invalidations instead, or 0
	Loop                  int    // the event loop of that client
	Broadcast             bool
	OptIn, OptOut, NoLoop bool
	Prefixes              []string // for Broadcast
}

// Account is the account of a client. Its type must be comparable.
type Account interface {
	// User returns the current state of the user, on any goroutine.
	User() *acl.User
}

// Conn is the connection of a client. Only its event loop calls the methods.
type Conn interface {
	Identity() Identity
	Tracking() *Client
	Account() Account
	RESP3() bool
	// IsSubscribed reports whether the client has a subscription of pub/sub.
	IsSubscribed() bool
	// Deliver sends a push message after the replies to earlier commands. It may close the connection, which turns tracking off.
	Deliver(head, body []byte)
	// NoteOwnChange precedes an invalidation that a command of the client has caused.
	NoteOwnChange()
}

// Identity identifies a client.
type Identity struct {
	ID     uint64
	Loop   int
	IsNode bool // it is another node, which relays changes to its own clients
}

// Client is the state of one connection. In the zero value, tracking is off. It must not be copied.
type Client struct {
	on                *state       // nil if tracking is off
	isOff             *atomic.Bool // mirrors on for the table; nil until tracking is first turned on
	reads             *ScriptReads // of the current command, or nil
	receivesForOthers bool         // it is the REDIRECT target of another client
}

// state is the state of a client with tracking on.
type state struct {
	Identity
	table          *Table
	conn           Conn
	options        Options // its prefixes are sorted and distinct
	caching        bool    // CLIENT CACHING applies to the next command
	redirectBroken bool    // the REDIRECT target has disconnected
	shard          uint32  // for another node, the shard whose changes it gets; 0 for all
	stale          *Stale  // of the latest command; nil if that changes no cached key

	plain, kept *registration // see Client.registration; may be nil
}

// IsOn reports whether tracking is on.
func (c *Client) IsOn() bool { return c.on != nil }

// Options returns the options, or the zero value if tracking is off.
func (c *Client) Options() Options {
	if c.on == nil {
		return Options{}
	}
	return c.on.options
}

// IsRedirectBroken reports whether the REDIRECT target has disconnected.
func (c *Client) IsRedirectBroken() bool { return c.on != nil && c.on.redirectBroken }

// GetsUnsolicited reports whether the client gets invalidations for keys that it has not read.
func (c *Client) GetsUnsolicited() bool {
	return c.receivesForOthers || c.on != nil && c.on.options.Broadcast
}

// TurnOn turns tracking on, or replaces its options. Prefixes are added to the existing ones.
func (c *Client) TurnOn(t *Table, conn Conn, o Options) {
	if c.isOff == nil {
		c.isOff = new(atomic.Bool)
	}
	c.isOff.Store(false)
	who := conn.Identity()
	clients := t.loops[who.Loop].clients
	if c.on == nil {
		invariants.Check(who.ID != 0 && clients[who.ID] == nil, "a tracking client has no ID of its own")
		clients[who.ID] = c
		t.addClient(who.IsNode)
	}
	if o.Broadcast && len(o.Prefixes) == 0 {
		o.Prefixes = []string{""}
	}
	addsPrefixes := len(o.Prefixes) > 0
	o.Prefixes = slices.Concat(c.Options().Prefixes, o.Prefixes)
	slices.Sort(o.Prefixes)
	o.Prefixes = slices.Compact(o.Prefixes)
	c.on = &state{Identity: who, table: t, conn: conn, options: o}
	if addsPrefixes {
		t.broadcast.add(o.Prefixes, c.registration(false))
	}
}

// TurnOff turns tracking off, if it is on, and ends the client's BCAST subscriptions.
func (c *Client) TurnOff() {
	on := c.on
	if on == nil {
		return
	}
	c.on, c.reads = nil, nil
	c.isOff.Store(true)
	on.table.broadcast.remove(on.options.Prefixes, on.ID)
	delete(on.table.loops[on.Loop].clients, on.ID)
	on.table.removeClient(on.IsNode)
}

// registration returns the client's current registration, with the given registration.keepAfterOwnWrite.
func (c *Client) registration(keepAfterOwnWrite bool) *registration {
	on, account := c.on, c.on.conn.Account()
	known := &on.plain
	if keepAfterOwnWrite {
		known = &on.kept
	}
	if *known == nil || (*known).account != account {
		*known = &registration{id: on.ID, account: account, isOff: c.isOff, loop: int32(on.Loop), noLoop: on.options.NoLoop, keepAfterOwnWrite: keepAfterOwnWrite}
	}
	return *known
}

// IsCaching reports whether CLIENT CACHING applies to the next command.
func (c *Client) IsCaching() bool { return c.on != nil && c.on.caching }

// SetCaching sets whether CLIENT CACHING applies, which inverts the default of OPTIN or OPTOUT. It does nothing if tracking is off.
func (c *Client) SetCaching(caching bool) {
	if c.on != nil {
		c.on.caching = caching
	}
}

// AcceptsCaching reports whether CLIENT CACHING with the given argument is valid in the client's mode.
func (c *Client) AcceptsCaching(arg []byte) bool {
	o := c.Options()
	return o.OptIn && resp.IsWord(arg, "YES") || o.OptOut && resp.IsWord(arg, "NO")
}

// Tracks reports whether the keys that a command reads must be tracked. caching is set if CLIENT CACHING applies to it.
func (c *Client) Tracks(caching bool) bool {
	if c.on == nil {
		return false
	}
	o := &c.on.options
	return !o.Broadcast && (!o.OptIn || caching) && (!o.OptOut || !caching)
}

// BeginCommand forgets the reads and writes of the previous command. Tracking must be on.
func (c *Client) BeginCommand() { c.reads, c.on.stale = nil, nil }

// TrackKeys registers the client for the next change of the keys at the given positions of args, which it is about to read.
// followsWrite is set if a write of its own may be applied before that read. Tracking must be on.
func (c *Client) TrackKeys(args [][]byte, positions []int, followsWrite bool) {
	me := c.registration(followsWrite)
	for _, i := range positions {
		c.on.table.trackKey(args[i], me)
	}
}

// FindOverlap returns the first of others that is a prefix of prefix or starts with it, and whether there is one.
func FindOverlap(prefix string, others []string) (string, bool) {
	for _, other := range others {
		if strings.HasPrefix(prefix, other) || strings.HasPrefix(other, prefix) {
			return other, true
		}
	}
	return "", false
}
