package session

import (
	"time"

	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/server/acl"
	"github.com/larder-db/larder/server/internal/access/tokens"
)

// A client proves its identity with a password, a certificate (acl_certificate.go) or a token (acl_token.go). Each way
// ends in completeLogin, on the node to which the client is connected. A failed attempt leaves the session unchanged.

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

// enabledAccount returns the account of the enabled user with the given name, or nil.
func (a *Accounts) enabledAccount(name string) *Account {
	if account := a.account(name); account != nil && account.User().IsOn() {
		return account
	}
	return nil
}

// logIn authenticates the session with the named user's password and returns an error text or "". by is the command
// name to record in ACL LOG if the credentials are wrong.
func (s *session) logIn(name string, password []byte, by string) (errText string) {
	if s.host.IsToken(password) { // a user without a password would accept it
		return s.refuseLogin(byToken, tokens.UserPrefix, by, "tokens do not log in to the admin API or the console")
	}
	if account := s.host.Accounts.account(name); account != nil {
		if user := account.User(); user.MayLogIn(password) {
			if s.login != nil { // completeLogin cannot fail for the console, whose connections are not counted
				s.login.identity.Store(&loggedIn{account, user})
			}
			return s.completeLogin(byPassword, account, time.Time{})
		}
	}
	return s.refuseLogin(byPassword, LoggedName(name), by, "")
}

// LoggedName returns a user name from a client as logs may show it: a token in place of the name is hidden.
func LoggedName(name string) string {
	if tokens.IsToken([]byte(name[:min(len(name), tokens.MaxBytes)])) {
		return "(redacted)"
	}
	return name
}

// refuseLogin records a failed AUTH or HELLO, and returns its error text, which is the same for every reason.
func (s *session) refuseLogin(method loginMethod, name, by, reason string) (errText string) {
	s.recordDenial(rights.DeniedLogin, s.aclLogContext(), by, name)
	s.auditLogin(method, name, false, reason)
	return wrongPassword
}

// completeLogin switches the session to an account whose credentials it has presented. The login ends at expires,
// unless that is zero. It returns an error text if the user has too many connections, and otherwise "".
func (s *session) completeLogin(method loginMethod, account *Account, expires time.Time) (errText string) {
	name := account.User().Name
	if !s.countConnection(account) {
		s.auditLogin(method, name, false, tooManyConnections)
		return account.refuseConnection()
	}
	s.auditLogin(method, name, true, "")
	s.flushUsage()
	s.account, s.authenticated, s.limits.Authenticated = account, true, true
	s.setLoginDeadline(expires)
	return ""
}
