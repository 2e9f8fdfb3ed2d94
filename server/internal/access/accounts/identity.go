package accounts

import (
	"time"

	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/server/internal/access/acl"
	"github.com/larder-db/larder/server/internal/access/tokens"
)

// A client proves its identity with a password, a certificate or a token. Each way ends in completeLogin, on the node to which the
// client is connected.

// Connection is a client as logins and the logs need it.
type Connection interface {
	ID() uint64
	Addr() string
	// Describe appends the client's line of CLIENT LIST.
	Describe(line []byte) []byte
	InTransaction() bool
	// Commands returns the number of commands that the client has sent.
	Commands() uint64
}

// Identity is the authentication state of a connection. Only one goroutine may use it.
type Identity struct {
	account       *Account    // never nil
	remote        *RemoteUser // set if the connection is that of another node
	authenticated bool
	expired       bool // a token has expired, so no more commands may start; it is never cleared
	distant       bool // the client is on another machine
	loggedOut     bool // Reset has ended a login

	registry *Registry
	login    *Login    // shared with other connections, or nil
	deadline time.Time // when a login by token ends, or once it has, when the connection is closed; otherwise zero
	quotaState
}

// RemoteUser is the user of a forwarded client, as its own node has described it.
type RemoteUser struct {
	Name   string // empty for the default user
	Limits string // restrictions on its scripts
	Worker bool
}

// Origin is where a connection comes from.
type Origin uint8

// The origins of connections.
const (
	ThisMachine Origin = iota
	OtherMachine
	Peer // another node, which has checked the permissions of its client
)

// Connect returns the identity of a new connection. login may be nil.
func (a *Registry) Connect(from Origin, login *Login) Identity {
	id := Identity{registry: a, account: a.defaultAccount, distant: from == OtherMachine, login: login}
	id.authenticated = id.startsLoggedIn()
	if from == Peer {
		id.account, id.authenticated, id.remote = a.peerAccount, true, &RemoteUser{}
	}
	if login != nil {
		if as := login.identity.Load(); as != nil {
			id.account, id.authenticated = as.account, true
		}
	}
	id.countAnonymous()
	return id
}

// Account returns the connection's account.
func (id *Identity) Account() *Account { return id.account }

// User returns the user whose permissions the connection has now. A peer has all.
func (id *Identity) User() *acl.User { return id.account.User() }

// MustLogIn reports whether the client must authenticate first. Clients that connected before a password was set need not.
func (id *Identity) MustLogIn() bool {
	return !id.authenticated && (!id.registry.Default().Open() || id.isBarredFrom(id.registry.defaultAccount))
}

// startsLoggedIn reports whether the client is the default user without sending credentials.
func (id *Identity) startsLoggedIn() bool {
	return id.registry.allowsAnonymous() && !id.isBarredFrom(id.registry.defaultAccount)
}

// isBarredFrom reports whether an account accepts no password from this client. An operator who configures tokens, certificates
// or an ACL file wants clients to log in, so the default user is then for this machine only, until it is given rules or a password.
func (id *Identity) isBarredFrom(account *Account) bool {
	a := id.registry
	if !id.distant || account != a.defaultAccount || !account.User().AnyPassword() {
		return false
	}
	return a.config.Load().HasOtherLogins() && !a.definesDefault()
}

// SharesLogin reports whether the connection is an internal one, with a Login.
func (id *Identity) SharesLogin() bool { return id.login != nil }

// HasLoggedOut reports whether Reset has ended a login, whose replies may still be unread.
func (id *Identity) HasLoggedOut() bool { return id.loggedOut }

// Introduce sets the user of the client whose commands a peer forwards.
func (id *Identity) Introduce(u RemoteUser) {
	invariants.Check(id.remote != nil, "a client introduces itself as another")
	*id.remote = u
}

// UserName returns the name of the client's user. For a forwarded client, that is the user on the forwarding node.
func (id *Identity) UserName() string {
	switch {
	case id.remote == nil:
		return id.User().Name
	case id.remote.Name != "":
		return id.remote.Name
	}
	return acl.DefaultName
}

// IsWorker reports whether the client's user has the flag worker.
func (id *Identity) IsWorker() bool {
	if id.remote != nil {
		return id.remote.Worker
	}
	return id.User().IsWorker()
}

// ScriptLimits returns the encoded restrictions on the client's scripts, or "" if there are none.
func (id *Identity) ScriptLimits() string {
	if id.remote != nil {
		return id.remote.Limits
	}
	return rights.WithRenames(id.User().Limits(), id.registry.renames)
}

// Reset returns a client to the default user, for RESET. commands is the number that it has sent. A peer stays as it is.
func (id *Identity) Reset(commands uint64) {
	if id.remote != nil {
		return
	}
	id.loggedOut = id.loggedOut || !id.MustLogIn()
	id.Leave(commands, false)
	id.setDeadline(time.Time{})
	id.account, id.authenticated = id.registry.defaultAccount, id.startsLoggedIn()
	id.countAnonymous()
}

// loginMethod names the kind of credentials in the audit log.
type loginMethod string

const (
	byPassword    loginMethod = ""
	byCertificate loginMethod = "certificate"
	byToken       loginMethod = "token"
)

const (
	wrongPassword = "WRONGPASS invalid username-password pair or user is disabled." // redis-server's text

	// Reasons for the audit log.
	noSuchUser         = "the user does not exist or is disabled"
	tooManyConnections = "the user has reached " + acl.ConnectionsRule
)

// LogIn authenticates with the named user's password, and returns an error text or "". by is the command name to record in ACL LOG if
// the credentials are wrong.
func (id *Identity) LogIn(c Connection, name string, password []byte, by string) (errText string) {
	if account := id.registry.account(name); account != nil && !id.isBarredFrom(account) {
		if user := account.User(); user.MayLogIn(password) {
			if id.login != nil { // completeLogin cannot fail for the console, whose connections are not counted
				id.login.identity.Store(&loggedIn{account, user})
			}
			return id.completeLogin(c, byPassword, account, time.Time{})
		}
	}
	return id.registry.refuseLogin(c, byPassword, LoggedName(name), by, "")
}

// LogInByCertificate logs in as the first enabled user among names, which must not be empty. If there is none, it records that and
// returns "", so that the client continues as if it had no certificate.
func (id *Identity) LogInByCertificate(c Connection, names []string) (errText string) {
	a := id.registry
	for _, name := range names {
		if account := a.enabledAccount(name); account != nil {
			return id.completeLogin(c, byCertificate, account, time.Time{})
		}
	}
	a.DeniedCertificate.Add(1)
	a.addToLog(c, "tls-cert", "toplevel", "", names[0])
	a.Audit.login(c, byCertificate, names[0], false, noSuchUser)
	return ""
}

// LogInByToken applies the result of verifying a token. It returns an error text or "", and the reason if it has refused the token.
// The caller must then pass Deadline to the Deadlines of its event loop.
func (id *Identity) LogInByToken(c Connection, token tokens.Identity, err error, by string) (errText, reason string) {
	reason = noSuchUser
	if err != nil {
		reason = err.Error()
	} else if account := id.registry.enabledAccount(token.User); account != nil {
		return id.completeLogin(c, byToken, account, token.Expires), ""
	}
	return id.registry.refuseLogin(c, byToken, token.User, by, reason), reason
}

// RefuseToken records a token that was sent where only passwords are accepted, and returns the error text.
func (a *Registry) RefuseToken(c Connection, by string) (errText string) {
	return a.refuseLogin(c, byToken, tokens.UserPrefix, by, "tokens do not log in to the admin API or the console")
}

// LoggedName returns a user name from a client as logs may show it: a token in place of the name is hidden.
func LoggedName(name string) string {
	if tokens.IsToken([]byte(name[:min(len(name), tokens.MaxBytes)])) {
		return "(redacted)"
	}
	return name
}

// refuseLogin records a failed AUTH or HELLO, and returns its error text, which is the same for every reason.
func (a *Registry) refuseLogin(c Connection, method loginMethod, name, by, reason string) (errText string) {
	a.RecordDenial(c, rights.DeniedLogin, by, name)
	a.Audit.login(c, method, name, false, reason)
	return wrongPassword
}

// completeLogin switches to an account whose credentials the client has presented. The login ends at expires, unless that is zero.
// It returns an error text if the user has too many connections, and otherwise "".
func (id *Identity) completeLogin(c Connection, method loginMethod, account *Account, expires time.Time) (errText string) {
	name := account.User().Name
	if !id.countConnection(account) {
		id.registry.Audit.login(c, method, name, false, tooManyConnections)
		return account.refuseConnection()
	}
	id.registry.Audit.login(c, method, name, true, "")
	id.FlushUsage(c.Commands())
	id.account, id.authenticated = account, true
	id.setDeadline(expires)
	return ""
}

// A login by token has a deadline, which a later login replaces. At the deadline the connection starts no more commands, and closes
// once it has answered those in flight. Replying NOAUTH instead would leave broken connections in the pools of clients.

// expiredLoginGrace is how long a connection may take to send its pending replies after its login has expired.
const expiredLoginGrace = 10 * time.Second

// Deadline returns the time at which Expire is due, or zero.
func (id *Identity) Deadline() time.Time { return id.deadline }

// HasExpired reports whether the login has ended, so that no more commands may start.
func (id *Identity) HasExpired() bool { return id.expired }

// Expire ends the login, and moves the deadline to the end of the grace period.
func (id *Identity) Expire(now time.Time) {
	invariants.Check(!id.expired && !id.deadline.IsZero(), "a login expires twice, or without a deadline")
	id.expired, id.deadline = true, now.Add(expiredLoginGrace)
}

// setDeadline has no effect once the login has expired.
func (id *Identity) setDeadline(deadline time.Time) {
	if !id.expired {
		id.deadline = deadline
	}
}

// Deadlines tells an event loop when to look for expired logins. The zero value has no deadline.
type Deadlines struct {
	next time.Time // no identity of the loop has an earlier deadline; zero if none has one
}

// Note adds a deadline, unless it is zero.
func (d *Deadlines) Note(deadline time.Time) {
	if !deadline.IsZero() && (d.next.IsZero() || deadline.Before(d.next)) {
		d.next = deadline
	}
}

// Any reports whether there is a deadline.
func (d *Deadlines) Any() bool { return !d.next.IsZero() }

// TakeDue reports whether a deadline has passed. If so, it forgets all, and the caller must note the remaining ones again.
func (d *Deadlines) TakeDue(now time.Time) bool {
	if !d.Any() || now.Before(d.next) {
		return false
	}
	d.next = time.Time{}
	return true
}
