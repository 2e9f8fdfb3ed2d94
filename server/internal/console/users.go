package console

import (
	"context"
	"net/http"
	"strconv"

	"github.com/larder-db/larder/cluster/admin"
)

// forbids returns the reason why a login's user may not run a keyless command, or "".
func (c *Console) forbids(who *login, words ...string) string {
	u := who.in.User()
	if u == nil {
		return notLoggedIn
	}
	return c.Host.Forbids(u, toArgs(words...))
}

// checkOpenAdmin returns the reason for rejecting all logins of users, or "". If a user without a password can create users or
// set passwords on the client port, logins would bypass the admin-token.
func (c *Console) checkOpenAdmin() string {
	if c.Token == "" {
		return ""
	}
	for _, u := range c.Host.Accounts.List() {
		if !u.Open() {
			continue
		}
		for _, words := range [][]string{{"ACL", "SETUSER", "x"}, {"CONFIG", "SET", "requirepass", "x"}} {
			if c.Host.Forbids(u, toArgs(words...)) == "" {
				return "DENIED the user " + strconv.Quote(u.Name) + " has no password and may change users: give it a password, or log in with the admin-token as the password"
			}
		}
	}
	return ""
}

// MayCall authenticates and authorizes an admin API call by an ACL user, from a console login or from basic
// authentication. known is false if the request has neither.
func (c *Console) MayCall(r *http.Request, changes bool) (known bool, refusal *admin.Refusal) {
	user, password, basic := basicAuth(r)
	if !basic && r.Header.Get(keyHeader) == "" {
		return false, nil
	}
	leave, ok := c.enter()
	if !ok {
		return true, &admin.Refusal{Status: http.StatusServiceUnavailable, Why: "the server is stopping"}
	}
	defer leave()
	ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
	defer cancel()
	who, refusal := c.caller(r.WithContext(ctx), user, password, basic)
	if refusal != nil {
		return true, refusal
	}
	if basic {
		defer who.end()
	}
	return true, c.mayCall(who, changes)
}

// basicAuth returns the basic authentication credentials of a request. It ignores those sent with the console's own
// calls, which are meant for a proxy.
func basicAuth(r *http.Request) (user, password string, ok bool) {
	if r.Header.Get(keyHeader) != "" {
		return "", "", false
	}
	return r.BasicAuth()
}

// caller returns the login that makes an admin API call.
func (c *Console) caller(r *http.Request, user, password string, basic bool) (*login, *admin.Refusal) {
	why := c.checkHost(r)
	if _, who := c.logins.lookup(r, c.cookie(r)); why == "" && !who.hasToken() {
		why = c.checkOpenAdmin()
	}
	if why == "" && !basic {
		why = c.checkOrigin(r)
	}
	// browsers attach saved passwords to requests from any page
	if basic && (r.Header.Get("Origin") != "" || r.Header.Get("Sec-Fetch-Site") != "") {
		why = "basic authentication is not accepted from browsers: use the console"
	}
	if why != "" {
		return nil, &admin.Refusal{Status: http.StatusForbidden, Why: why}
	}
	if basic {
		who, err := c.authenticate(r, user, password)
		if err != nil {
			return nil, &admin.Refusal{Status: http.StatusUnauthorized, Why: err.Error()}
		}
		return who, nil
	}
	who := c.logins.find(r, c.cookie(r))
	if who == nil {
		return nil, &admin.Refusal{Status: http.StatusUnauthorized, Why: notLoggedIn}
	}
	return who, nil
}

// mayCall returns the refusal if a login's user may not call the admin API, or nil.
func (c *Console) mayCall(who *login, changes bool) *admin.Refusal {
	u := who.in.User()
	switch {
	case u == nil:
		return &admin.Refusal{Status: http.StatusUnauthorized, Why: notLoggedIn}
	case who.hasToken():
		return nil
	case c.Token != "" && u.AnyPassword(): // would bypass the token
		return &admin.Refusal{Status: http.StatusForbidden, Why: "a user without a password needs the admin-token here"}
	}
	if why := c.Host.ForbidsAdmin(u, changes); why != "" {
		return &admin.Refusal{Status: http.StatusForbidden, Why: why}
	}
	return nil
}

// UserOf returns the name of the user who makes an admin API call, or "".
func (c *Console) UserOf(r *http.Request) string {
	if user, _, basic := basicAuth(r); basic {
		return user
	}
	if who := c.logins.find(r, c.cookie(r)); who != nil && !who.hasToken() && r.Header.Get(keyHeader) != "" {
		if u := who.in.User(); u != nil {
			return u.Name
		}
	}
	return ""
}
