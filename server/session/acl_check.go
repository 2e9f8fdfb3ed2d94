package session

import (
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/server/internal/access/accounts"
	"github.com/larder-db/larder/server/internal/access/acl"
	"github.com/larder-db/larder/server/internal/forwarding/route"
	"github.com/larder-db/larder/server/internal/pubsub"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/multi"
)

// permissionCall describes a command of u to accounts.Checker. db is the selected database.
func (h *Host) permissionCall(u *acl.User, db int, e *Entry, args [][]byte) accounts.Call {
	return accounts.Call{Command: &e.permissions, Args: args, User: u, DB: db, Databases: h.Config.Load().Databases}
}

// checkPermissions returns the error text if u may not run the command with db selected, or "". It records denials in
// ACL LOG.
func (s *session) checkPermissions(u *acl.User, db int, e *Entry, args [][]byte) (why string) {
	if e.permissions.AllowsKey(u, db, args) {
		return ""
	}
	call := s.host.permissionCall(u, db, e, args)
	denied, at := s.loop.checker.Check(&call)
	if denied == rights.DeniedChannel && s.port == SentinelPort { // it carries no messages of applications
		return ""
	}
	why, object := call.Explain(denied, at)
	if denied != rights.Allowed {
		s.host.Accounts.RecordDenial(loggedClient{Client{s}}, denied, object, u.Name)
	}
	return why
}

// Forbids returns the error text if u may not run the command in database 0, or "". It is for callers without a session,
// and records nothing in ACL LOG.
func (h *Host) Forbids(u *acl.User, args [][]byte) (why string) {
	e := h.Table.Called(args)
	if e == nil || !e.Descriptor.ArityOK(len(args)) || u.Rights.Unlimited { // execution reports the error
		return ""
	}
	call := h.permissionCall(u, 0, e, args)
	why, _ = call.Explain(new(accounts.Checker).Check(&call))
	return why
}

// ForbidsAdmin returns the error text if u may not call the admin API, or "". changes is set if the request modifies
// state or returns all data.
func (h *Host) ForbidsAdmin(u *acl.User, changes bool) (why string) {
	if changes && u.Rights.Bound() && !u.Rights.RunsAll("admin") {
		return "NOPERM this user needs all commands of @admin and @dangerous in all databases"
	}
	if changes && !(u.Rights.RunsAll("admin") && u.Rights.RunsAll("dangerous")) {
		return "NOPERM this user needs all commands of @admin and @dangerous"
	}
	return h.Forbids(u, [][]byte{[]byte("CLUSTER"), []byte("NODES")})
}

// Judge checks whether u may run a command, without running it or recording a denial. at is the index of the denied
// argument.
func (c Client) Judge(u *acl.User, e *Entry, args [][]byte) (denied rights.Denial, at int) {
	return c.s.loop.checker.Check(new(c.s.host.permissionCall(u, c.s.db, e, args)))
}

// recheckQueuedPermissions checks the queued commands of a transaction again after the user has changed. Commands that
// are now forbidden are replaced by an error, and the others still run.
func (s *session) recheckQueuedPermissions() {
	m, u := s.multi, s.identity.User()
	m.checkedUser, m.Summary, m.DB = u, multi.Summary{}, s.db
	for i := range m.Commands {
		q := &m.Commands[i]
		q.Entry = q.Original
		if q.Entry.Descriptor.Flags&command.RunsScript != 0 {
			m.Grow(len(s.identity.ScriptLimits()))
		}
		call := s.host.permissionCall(u, m.DB, q.Entry, q.Args)
		if why := s.loop.checker.Recheck(&call); why != "" {
			q.Entry = deniedStep(q.Entry, why)
		}
		m.DB = s.host.selectedAfter(m.DB, q, s.duties)
		m.Include(q.Entry.summary())
	}
}

// deniedStep returns a stand-in for e in a transaction that only replies with the error why.
func deniedStep(e *Entry, why string) *Entry {
	return &Entry{
		route: route.Command{Name: e.Name, Descriptor: e.Descriptor, Server: true},
		ID:    e.ID, Name: e.Name, Descriptor: &command.Command{Flags: command.SkipMonitor},
		Own: &Descriptor{Run: func(_ Client, _ [][]byte, w *resp.Writer) { w.Error(why) }},
	}
}

// enforceUsers closes the connections of deleted users and of subscribers that have lost access to their channels.
// Clients that are blocked on keys which they may no longer access get an error.
func (h *Host) enforceUsers() {
	Ask(h, func(l *Loop) struct{} {
		for _, s := range l.sessions {
			s.limits.Authenticated = !s.identity.MustLogIn()
			switch {
			case !s.duties.Admits:
			case !s.changingUsers && s.mustDisconnect():
				s.conn.Close()
			default:
				s.endForbiddenWait()
			}
		}
		return struct{}{}
	})
}

// endForbiddenWait unblocks the client with an error if it may no longer run its blocking command. An element that is
// already in flight is still delivered.
func (s *session) endForbiddenWait() {
	u := s.identity.User()
	if u.Rights.Unlimited { // the common case
		return
	}
	if x := s.keyWaits.current; x != nil && s.waits.isBlocked() {
		if why := s.checkPermissions(u, s.db, x.entry, x.args); why != "" {
			s.cancelWait(func(_ *session, _ any, w *resp.Writer) { w.Error(why) })
		}
		return
	}
	blocked := s.upstreams.blocked()
	if c := blocked.blockedCall(); c != nil {
		if why := s.checkPermissions(u, c.db, c.entry, c.args()); why != "" {
			blocked.unblock(encodeError(why))
		}
	}
}

// mustDisconnect reports whether the session's user was deleted, or may no longer receive the session's
// messages.
func (s *session) mustDisconnect() bool {
	if s.identity.Account().Deleted() {
		return true
	}
	u := s.identity.User()
	if u.Rights.Bound() && (s.listener.IsMonitor || s.listener.IsReplica()) { // it sees all databases
		name := "psync"
		if s.listener.IsMonitor {
			name = "monitor"
		}
		if denied, _ := (Client{s}).Judge(u, s.host.Table.byOriginalName[name], [][]byte{[]byte(name)}); denied != rights.Allowed {
			return true
		}
	}
	if !s.listener.Any() {
		return false
	}
	if s.identity.MustLogIn() { // it was admitted while the users were outdated
		return true
	}
	if u.Rights.Unlimited || s.port == SentinelPort {
		return false
	}
	for _, kind := range []pubsub.Kind{pubsub.Channel, pubsub.Pattern, pubsub.ShardChannel} {
		for _, name := range s.listener.Names(kind) {
			if !u.Rights.MayHear([]byte(name), kind == pubsub.Pattern) {
				return true
			}
		}
	}
	return false
}
