package session

import (
	"iter"
	"net"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/acl"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/pubsub"
	"github.com/larder-db/larder/server/resp"
)

// Client is a session as the server's own commands know it. A handler runs on the event loop of its client and does not block: what may
// wait for a disk, a lock or another server goes through Slowly, Work or Gather, and comes back to the loop.
type Client struct{ s *session }

// Host is what the client shares with all others.
func (c Client) Host() *Host { return c.s.host }

// ID is the connection's number.
func (c Client) ID() uint64 { return c.s.conn.ID() }

// Addr is the client's address, as CLIENT LIST shows it.
func (c Client) Addr() string { return c.s.peer() }

// LocalAddr is the address that the client has connected to.
func (c Client) LocalAddr() string { return addrOf(c.s.conn.LocalAddr()) }

// IsLocal says whether the client is on this machine.
func (c Client) IsLocal() bool { return IsLocal(c.s.conn.RemoteAddr()) }

// IsSecure says whether the client has come with TLS.
func (c Client) IsSecure() bool { return c.s.conn.Secure() }

// Close closes the connection.
func (c Client) Close() { c.s.conn.Close() }

// CloseAfterReply closes the connection when the client has been sent everything.
func (c Client) CloseAfterReply() { c.s.conn.CloseAfterFlush() }

// Traits are what CLIENT shows and sets.
func (c Client) Traits() *Traits { return &c.s.client }

// Age is how long the client has been connected.
func (c Client) Age() time.Duration { return c.s.loop.transport.Now().Sub(c.s.client.since) }

// Describe appends the client's line of CLIENT LIST.
func (c Client) Describe(line []byte) []byte { return c.s.describe(line) }

// Command is the command that is being run.
func (c Client) Command() *Entry { return c.s.client.lastCommand }

// IsInExec says whether the command is part of a transaction that is being run.
func (c Client) IsInExec() bool { return c.s.runningExec != nil }

// DB is the client's database.
func (c Client) DB() int { return c.s.db }

// Select changes the database to the one that a command's argument names, or says what is wrong with it.
func (c Client) Select(arg []byte) (wrong string) {
	n, wrong := c.s.selectable(arg)
	if wrong == "" {
		c.s.db = n
	}
	return wrong
}

// RESP3 says whether the client speaks it.
func (c Client) RESP3() bool { return c.s.resp3 }

// SetRESP3 chooses the protocol from the next reply on.
func (c Client) SetRESP3(on bool) { c.s.resp3 = on }

// SetReadOnly says whether replicas may answer the client's reads.
func (c Client) SetReadOnly(on bool) { c.s.readOnly = on }

// User is whose rights the client has.
func (c Client) User() *acl.User { return c.s.account.User() }

// UserName is whose commands the client's are: another node's client has the name that it has there.
func (c Client) UserName() string { return c.s.userName() }

// LogIn gives the client the rights of a user whose password it has. It returns false if the password is wrong, or the user off. by is the
// command's name, for ACL LOG.
func (c Client) LogIn(name, password, by []byte) bool {
	return c.s.logIn(string(name), password, string(by))
}

// MustLogIn says whether the client has to give a password before it may do more.
func (c Client) MustLogIn() bool { return c.s.mustLogIn() }

// Reset brings the connection back to how it began.
func (c Client) Reset() { c.s.reset() }

// Monitor shows the client what all others ask for, from now on. It returns false if that is so already.
func (c Client) Monitor() bool { return c.s.monitor() }

// Subscriptions are what the client is subscribed to; Index is where they are entered.
func (c Client) Subscriptions() (*pubsub.Subscriptions, *pubsub.Index) {
	return &c.s.subscribed, c.s.loop.subscribers
}

// Publish sends a message to all subscribers of a channel, or a shard channel, and says how many they are. If the client is one of them, it
// is sent the message at once, or after the reply within Confirming.
func (c Client) Publish(kind pubsub.Kind, channel, text []byte) (receivers int) {
	receivers = c.s.host.Messages.Publish(kind, channel, text)
	c.s.deliverPublished()
	return receivers
}

// Route finds the shard that runs a command here, or says why none does.
func (c Client) Route(row *command.Command, args [][]byte) (*node.Shard, error) {
	ls, _, why := c.s.route(row, args)
	if why != nil {
		return nil, why
	}
	return ls.shard, nil
}

// Slowly has do answer the command on a worker, where it may block. do gets a copy of the arguments, and may not touch the client.
func (c Client) Slowly(args [][]byte, do func(args [][]byte, w *resp.Writer)) { c.s.slowly(args, do) }

// Work runs do on a worker, and then has answer write the reply on the loop.
func (c Client) Work(do func(), answer func(w *resp.Writer)) { c.s.workReply(do, answer) }

// Begin has the client wait for a goroutine of the caller's, which is to call end once it has the reply. Before the reply goes out, then
// runs on the loop.
func (c Client) Begin(args [][]byte) (end func(reply *resp.Writer, then func())) {
	return c.s.begin(args)
}

// Sleep has the client, and no other, wait and then answers OK.
func (c Client) Sleep(args [][]byte, pause time.Duration) { c.s.sleep(args, pause) }

// Wrote has a WAIT of the client be about what a shard has applied until now.
func (c Client) Wrote(sh *node.Shard) { c.s.wrote.note(position{sh.ID, sh.Engine.AppliedIndex()}) }

// Has says whether a client of that number is the loop's.
func (l *Loop) Has(id uint64) bool { return l.sessions[id] != nil }

// Clients are those of the loop, on whose goroutine the caller has to be.
func (l *Loop) Clients() iter.Seq[Client] {
	return func(yield func(Client) bool) {
		for _, s := range l.sessions {
			if !s.subscribed.Node && !yield(Client{s}) {
				return
			}
		}
	}
}

// IsLocal says whether an address is this machine's.
func IsLocal(a net.Addr) bool {
	t, ok := a.(*net.TCPAddr)
	return !ok || t.IP.IsLoopback()
}
