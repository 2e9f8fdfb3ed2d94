package session

import (
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/server/acl"
	"github.com/larder-db/larder/server/internal/forwarding/route"
	"github.com/larder-db/larder/server/pubsub"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/multi"
)

// The node to which a client is connected checks the user's permissions before it routes a command. A leader or replica
// that runs the command relies on that check. Only the commands that scripts call are checked where they run, against
// the limits that accompany the script.

// channelArgs specifies which arguments of a command are channels or patterns.
type channelArgs uint8

const (
	noChannels channelArgs = iota
	oneChannel
	allChannels
	allPatterns
)

// channelArgsByCommand lists the commands that need channel permissions.
var channelArgsByCommand = map[string]channelArgs{
	"PUBLISH": oneChannel, "SPUBLISH": oneChannel, "SUBSCRIBE": allChannels, "SSUBSCRIBE": allChannels, "PSUBSCRIBE": allPatterns,
}

// Error texts of redis-server.
const (
	deniedKey     = "NOPERM No permissions to access a key"
	deniedChannel = "NOPERM No permissions to access a channel"
)

// checkPermissions returns the error text if u may not run the command with db selected, or "". It records denials in
// ACL LOG.
func (s *session) checkPermissions(u *acl.User, db int, e *Entry, args [][]byte) (why string) {
	if e.oneKey && e.databases == selectedDatabase && !e.namesDatabases && u.Rights.AllowsKeyIn(db, e.ruleCommand, args[1], e.access) {
		return ""
	}
	denied, at := s.loop.checkACL(u, db, e, args)
	if denied == rights.DeniedChannel && s.port == SentinelPort { // it carries no messages of applications
		return ""
	}
	why, object := describeDenial(denied, u, db, e, args, at)
	if denied != rights.Allowed {
		s.recordDenial(denied, s.aclLogContext(), object, u.Name)
	}
	return why
}

// describeDenial turns the result of a permission check into the error text for the client ("" if allowed) and the
// object for ACL LOG. at is the index of the denied argument.
func describeDenial(denied rights.Denial, u *acl.User, db int, e *Entry, args [][]byte, at int) (why, object string) {
	switch denied {
	case rights.Allowed:
		return sortDenied(u, db, e, args), ""
	case rights.DeniedDatabase:
		if at == 0 {
			return deniedDatabase, e.Name
		}
		return deniedDatabase, string(args[at])
	case rights.DeniedKey:
		return deniedKey, string(args[at])
	case rights.DeniedChannel:
		return deniedChannel, string(args[at])
	}
	return "NOPERM " + u.Denied("run", e.Name, "command"), e.Name
}

// Forbids returns the error text if u may not run the command in database 0, or "". It is for callers without a session,
// and records nothing in ACL LOG.
func (h *Host) Forbids(u *acl.User, args [][]byte) (why string) {
	e := h.Table.Called(args)
	if e == nil || !e.Row.ArityOK(len(args)) || u.Rights.Unlimited { // execution reports the error
		return ""
	}
	denied, at := h.checkACL(&rights.Call{}, u, 0, e, args)
	why, _ = describeDenial(denied, u, 0, e, args, at)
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

// aclLogContext returns the context field of ACL LOG for the current command.
func (s *session) aclLogContext() string {
	if s.multi != nil || s.runningExec != nil {
		return "multi"
	}
	return "toplevel"
}

// sortDenied returns the error text if the command is a SORT with patterns and u may not read all keys, or "".
func sortDenied(u *acl.User, db int, e *Entry, args [][]byte) string {
	why := e.Row.DeniedToLimited(args)
	if why != "" && u.Rights.In(db).ReadsAll(e.ruleCommand, args) {
		return ""
	}
	return why
}

// checkACL checks the command, its databases, keys and channels against the permissions of u. db is the selected
// database. at is the index of the denied argument.
func (l *Loop) checkACL(u *acl.User, db int, e *Entry, args [][]byte) (denied rights.Denial, at int) {
	return l.host.checkACL(&l.aclCall, u, db, e, args)
}

// checkACL implements Loop.checkACL, with call as scratch space.
func (h *Host) checkACL(call *rights.Call, u *acl.User, db int, e *Entry, args [][]byte) (denied rights.Denial, at int) {
	call.Args, call.Keys, call.Channels, call.Patterns = args, e.Row.KeyAccess(args, call.Keys[:0]), [2]int{}, e.channels == allPatterns
	switch e.channels {
	case oneChannel:
		call.Channels = [2]int{1, 2}
	case allChannels, allPatterns:
		call.Channels = [2]int{1, len(args)}
	}
	if call.Databases = call.Databases[:0]; u.Rights.Bound() {
		call.Databases = h.databaseAccess(e, args, db, call.Databases)
	}
	denied, at = u.Rights.Check(e.ruleCommand, call)
	call.Args = nil
	return denied, at
}

// Judge checks whether u may run a command, without running it or recording a denial. at is the index of the denied
// argument.
func (c Client) Judge(u *acl.User, e *Entry, args [][]byte) (denied rights.Denial, at int) {
	return c.s.loop.checkACL(u, c.s.db, e, args)
}

// recheckQueuedPermissions checks the queued commands of a transaction again after the user has changed. Commands that
// are now forbidden are replaced by an error, and the others still run.
func (s *session) recheckQueuedPermissions() {
	m, u := s.multi, s.account.User()
	m.checkedUser, m.Summary, m.DB = u, multi.Summary{}, s.db
	for i := range m.Commands {
		q := &m.Commands[i]
		q.Entry = q.Original
		if q.Entry.Row.Flags&command.RunsScript != 0 {
			m.Grow(len(s.scriptLimits()))
		}
		if denied, _ := s.loop.checkACL(u, m.DB, q.Entry, q.Args); denied != rights.Allowed {
			q.Entry = deniedStep(q.Entry, deniedLater+laterReasons[denied])
		} else if why := sortDenied(u, m.DB, q.Entry, q.Args); why != "" {
			q.Entry = deniedStep(q.Entry, why)
		}
		m.DB = s.selectedAfter(m.DB, q)
		m.Include(q.Entry.summary())
	}
}

const deniedLater = "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This command is no longer allowed for the following reason: "

var laterReasons = map[rights.Denial]string{
	rights.DeniedCommand:  "no permission to execute the command or subcommand",
	rights.DeniedKey:      "no permission to touch the specified keys",
	rights.DeniedChannel:  "no permission to access one of the channels used as arguments",
	rights.DeniedDatabase: "no permission",
}

// deniedStep returns a stand-in for e in a transaction that only replies with the error why.
func deniedStep(e *Entry, why string) *Entry {
	return &Entry{
		route: route.Command{Name: e.Name, Row: e.Row, Server: true},
		ID:    e.ID, Name: e.Name, Row: &command.Command{Flags: command.SkipMonitor},
		Own: &Row{Run: func(_ Client, _ [][]byte, w *resp.Writer) { w.Error(why) }},
	}
}

// recordDenial counts a denial and adds it to ACL LOG.
func (s *session) recordDenial(denied rights.Denial, context, object, user string) {
	a := s.host.Accounts
	if denied == rights.DeniedDatabase {
		a.DeniedDatabase.Add(1)
	} else {
		a.Denied[denied].Add(1)
	}
	s.addToACLLog(acl.Reason(denied), context, object, user)
}

func (s *session) addToACLLog(reason, context, object, user string) {
	client := s.describe(nil)
	s.host.Accounts.Log.Add(acl.Entry{
		Reason: reason, Context: context, Object: object, User: user, Client: string(client[:len(client)-1]), At: time.Now(),
	}, s.host.Config.Load().ACLLogMaxLen)
}

// userName returns the name of the client's user. For a forwarded client, that is the user on the forwarding node.
func (s *session) userName() string {
	if s.origin == nil {
		return s.account.User().Name
	}
	if s.origin.user != "" {
		return s.origin.user
	}
	return acl.DefaultName
}

// scriptLimits returns the encoded restrictions on the client's scripts, or "" if there are none.
func (s *session) scriptLimits() string {
	if s.origin != nil {
		return s.origin.limits
	}
	return s.host.Table.ScriptLimits(s.account.User())
}

// TakeUsers installs newer users from the cluster metadata and enforces them on connected clients. It must not be
// called on a loop.
func (h *Host) TakeUsers(users *cluster.Users) {
	if h.Accounts.applyUsers(users) {
		h.enforceUsers()
	}
}

// enforceUsers closes the connections of deleted users and of subscribers that have lost access to their channels.
// Clients that are blocked on keys which they may no longer access get an error.
func (h *Host) enforceUsers() {
	Ask(h, func(l *Loop) struct{} {
		for _, s := range l.sessions {
			s.limits.Authenticated = !s.mustLogIn()
			if s.origin == nil && !s.changingUsers && s.mustDisconnect() {
				s.conn.Close()
			} else if s.origin == nil {
				s.endForbiddenWait()
			}
		}
		return struct{}{}
	})
}

// endForbiddenWait unblocks the client with an error if it may no longer run its blocking command. An element that is
// already in flight is still delivered.
func (s *session) endForbiddenWait() {
	u := s.account.User()
	if u.Rights.Unlimited { // the common case
		return
	}
	if x := s.keyWait; x != nil && s.waits.isBlocked() {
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
	if s.account.deleted.Load() {
		return true
	}
	u := s.account.User()
	if s.lostStream(u) {
		return true
	}
	if !s.subscribed.Any() {
		return false
	}
	if s.mustLogIn() { // it was admitted while the users were outdated
		return true
	}
	if u.Rights.Unlimited || s.port == SentinelPort {
		return false
	}
	for _, kind := range []pubsub.Kind{pubsub.Channel, pubsub.Pattern, pubsub.ShardChannel} {
		for _, name := range s.subscribed.Names(kind) {
			if !u.Rights.MayHear([]byte(name), kind == pubsub.Pattern) {
				return true
			}
		}
	}
	return false
}
