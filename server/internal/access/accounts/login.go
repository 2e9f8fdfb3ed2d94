package accounts

import (
	"slices"
	"sync/atomic"

	"github.com/larder-db/larder/server/internal/access/acl"
)

// Login is an authentication that several in-process connections share. Once one connection has sent
// the password, the others need not, so the password is never stored.
type Login struct {
	accounts *Registry
	identity atomic.Pointer[loggedIn] // nil until a password was sent, which selects the default user
}

type loggedIn struct {
	account *Account
	user    *acl.User // the user at the time of the login
}

// NewLogin returns a Login that has not authenticated yet.
func (a *Registry) NewLogin() *Login { return &Login{accounts: a} }

// OwnLogin returns a Login with all permissions, for the server's internal connections.
func (a *Registry) OwnLogin() *Login {
	l := a.NewLogin()
	l.identity.Store(&loggedIn{a.peerAccount, a.peerAccount.User()})
	return l
}

// User returns the current state of the logged-in user. It returns nil if a new login is needed: a password is required
// and none was sent, the user was deleted or disabled, or the password that was used may have been removed.
func (l *Login) User() *acl.User {
	as := l.identity.Load()
	if as == nil {
		if !l.accounts.allowsAnonymous() {
			return nil
		}
		return l.accounts.Default()
	}
	u := as.account.User()
	if as.account.deleted.Load() || !u.IsOn() {
		return nil
	}
	if u.AnyPassword() {
		return u
	}
	if as.user.AnyPassword() || slices.ContainsFunc(as.user.Passwords(), func(p string) bool { return !slices.Contains(u.Passwords(), p) }) {
		return nil
	}
	return u
}
