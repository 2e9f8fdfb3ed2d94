package session

import (
	"net/netip"
	"time"

	"github.com/larder-db/larder/server/acl"
	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/internal/forwarding/mux"
)

// A forwarded session's connection and account are those of another node. Whatever describes the client must come from its
// introduction instead, through the methods of this file.

// clientUser returns the user of the client. For a forwarded client whose user this node does not know, it has no permissions.
func (s *session) clientUser() *acl.User {
	if s.origin == nil || !s.origin.introduced {
		return s.identity.User()
	}
	name := s.identity.UserName()
	if u := s.host.Accounts.Find(name); u != nil {
		return u
	}
	return s.host.Rules().ReadKept(name, "resetdbs")
}

// isLocalClient reports whether the client is on this machine. Another node can be, although its client is not.
func (s *session) isLocalClient() bool {
	if s.origin != nil {
		if addr, err := netip.ParseAddrPort(s.origin.addr); err == nil && !addr.Addr().IsLoopback() {
			return false
		}
	}
	return IsLocal(s.conn.RemoteAddr())
}

// localAddr returns the address to which the client has connected.
func (s *session) localAddr() string {
	if s.origin != nil && s.origin.localAddr != "" {
		return s.origin.localAddr
	}
	return addrOf(s.conn.LocalAddr())
}

// clientRole is what a client does on its own node, besides sending commands. It is a flag of CLIENT LIST, or empty.
type clientRole string

const (
	subscriberRole clientRole = "P"
	replicaRole    clientRole = "S"
)

// role returns the role of the client.
func (s *session) role() clientRole {
	switch {
	case s.replicaGone != nil:
		return replicaRole
	case s.subscribed.Any():
		return subscriberRole
	case s.origin != nil:
		return s.origin.role
	}
	return ""
}

// Type returns the client's type for the filters of CLIENT LIST and CLIENT KILL: "normal", "pubsub" or "replica".
func (c Client) Type() string {
	switch c.s.role() {
	case replicaRole:
		return "replica"
	case subscriberRole:
		return "pubsub"
	}
	return "normal"
}

// age returns how long the client has been connected.
func (s *session) age() time.Duration { return s.loop.transport.Now().Sub(s.client.connectedAt) }

// clientProfile is the part of an introduction that matters while the client forwards nothing, because CLIENT LIST and CLIENT KILL
// on the leader use it.
type clientProfile struct {
	user, name string
	role       clientRole
}

// profileAs returns the profile of the client as the given user.
func (s *session) profileAs(u *acl.User) clientProfile {
	return clientProfile{user: u.Name, name: s.client.Name, role: s.role()}
}

// describesClients reports whether all nodes accept an introduction with a profile. Those that can kill idle forwarded clients do.
func (s *session) describesClients() bool { return s.host.Node.Internal().Supports(mux.SignalLevel) }

// renewIntroduction tells an idle session of the leader that the client's profile has changed. Otherwise the next call does that.
func (u *upstream) renewIntroduction() {
	if u.Len() > 0 || u.State() != dispatch.Ready || u.remote.profile.user == "" {
		return
	}
	if s := u.session; u.remote.profile != s.profileAs(s.identity.User()) && s.describesClients() {
		u.enqueue(newHiddenCall(s.caller(), dispatch.ReadsCommand, "END")) // it has no effect, but a preamble
	}
}
