package session

import (
	"time"

	"github.com/larder-db/larder/server/internal/access/acl"
	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/internal/forwarding/origin"
	"github.com/larder-db/larder/server/transport"
)

// A forwarded session's connection and account are those of another node. Whatever describes the client must come from its
// introduction instead, through the functions of this file.

// User returns the ACL user whose permissions apply to the client. For a forwarded client whose user this node does not know, it
// has no permissions.
func (c Client) User() *acl.User {
	s := c.s
	if s.origin == nil || s.origin.AwaitsIntroduction() {
		return s.identity.User()
	}
	name := s.identity.UserName()
	if u := s.host.Accounts.Find(name); u != nil {
		return u
	}
	return s.host.Rules().ReadKept(name, "resetdbs")
}

// localAddr returns the address to which a client has connected.
func localAddr(conn *transport.Conn, o *origin.Client) string {
	if addr := o.Description().LocalAddr; addr != "" {
		return addr
	}
	return addrOf(conn.LocalAddr())
}

// role returns the role of the client.
func (s *session) role() origin.Role {
	switch {
	case s.listener.IsReplica():
		return origin.Replica
	case s.listener.Any():
		return origin.Subscriber
	}
	return s.origin.Description().Role
}

// Type returns the client's type for the filters of CLIENT LIST and CLIENT KILL: "normal", "pubsub" or "replica".
func (c Client) Type() string {
	switch c.s.role() {
	case origin.Replica:
		return "replica"
	case origin.Subscriber:
		return "pubsub"
	}
	return "normal"
}

// age returns how long the client has been connected.
func (t *Traits) age(now time.Time) time.Duration { return now.Sub(t.connectedAt) }

// clientProfile is the part of an introduction that matters while the client forwards nothing, because CLIENT LIST and CLIENT KILL
// on the leader use it.
type clientProfile struct {
	user, name string
	role       origin.Role
}

// renewIntroduction tells an idle session of the leader that the client's profile has changed. Otherwise the next call does that.
func (u *upstream) renewIntroduction() {
	if u.Len() > 0 || u.State() != dispatch.Ready || u.remote.profile.user == "" {
		return
	}
	s := u.session
	if profile := (clientProfile{s.identity.User().Name, s.client.Name, s.role()}); profile != u.remote.profile {
		u.enqueue(newHiddenCall(s.caller(), dispatch.ReadsCommand, "END")) // it has no effect, but a preamble
	}
}
