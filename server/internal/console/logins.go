package console

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/internal/access/accounts"
	"github.com/larder-db/larder/server/internal/access/acl"
	"github.com/larder-db/larder/server/session"
)

// Limits of logins.
const (
	maxLogins        = 24 // the longest-idle login is evicted
	loginIdleTimeout = 30 * time.Minute
	// At most maxGuesses password checks run concurrently. A failed one is answered after guessDelay, and keeps its
	// slot until then.
	maxGuesses = 8
	guessDelay = time.Second
)

// notLoggedIn is the error text for a call without a login.
const notLoggedIn = "not logged in"

// logins holds the active logins. Each call presents two secrets, of which only the combined hash is stored. The
// browser sends the cookie to every server on this host, because cookies ignore ports. The key is known only to the
// console's page.
type logins struct {
	guesses chan struct{}

	mu struct {
		lock.Leaf
		byKey map[secret]*login
	}
}

// secret is the hash of a login's cookie and key.
type secret [sha256.Size]byte

func secretOf(cookie, key string) secret { return sha256.Sum256([]byte(cookie + " " + key)) }

// login is the state of one login. It does not store the password.
type login struct {
	in       *accounts.Login
	from, to net.Addr // addresses of the connection that logged in
	byToken  bool     // the admin-token was presented, which grants all permissions

	mu struct {
		lock.Leaf
		used  time.Time // of the user's last input
		ended bool
		idle  *line // a connection for the next request, or nil
	}
}

// hasToken reports whether a login, which may be nil, was made with the admin-token.
func (who *login) hasToken() bool { return who != nil && who.byToken }

func (l *logins) init() {
	l.guesses = make(chan struct{}, maxGuesses)
	l.mu.byKey = map[secret]*login{}
}

// cookie returns the name of the console's cookie. Cookies ignore ports, so nodes on one machine need different names.
// So do HTTP and HTTPS, because a page without TLS cannot replace a secure cookie.
func (c *Console) cookie(r *http.Request) string {
	id := c.Host.Node.Member.ID.Node
	name := "larder-" + id[:min(len(id), 12)]
	if r.TLS != nil {
		return "__Host-" + name
	}
	return name
}

// find returns the valid login of a request and records its user's last input, or returns nil.
func (l *logins) find(r *http.Request, cookie string) *login {
	key, who := l.lookup(r, cookie)
	if who == nil {
		return nil
	}
	if who.in.User() == nil || !who.renew(r, time.Now()) {
		l.end(key)
		return nil
	}
	return who
}

// renew reports whether the login has not expired, and if so records the time of the last input that a request reports.
func (who *login) renew(r *http.Request, now time.Time) bool {
	idleMillis, _ := strconv.ParseUint(r.Header.Get(idleHeader), 10, 32) // 0 if it is missing, and the maximum if it is too large
	lastInput := now.Add(-time.Duration(idleMillis) * time.Millisecond)
	who.mu.Lock()
	defer who.mu.Unlock()
	if now.Sub(who.mu.used) > loginIdleTimeout {
		return false
	}
	if lastInput.After(who.mu.used) {
		who.mu.used = lastInput
	}
	return true
}

// lookup returns the login whose secrets a request presents, or nil.
func (l *logins) lookup(r *http.Request, cookie string) (key secret, who *login) {
	shown, err := r.Cookie(cookie)
	if err != nil {
		return key, nil
	}
	key = secretOf(shown.Value, r.Header.Get(keyHeader))
	l.mu.Lock()
	defer l.mu.Unlock()
	return key, l.mu.byKey[key]
}

// add registers a login and returns its key.
func (l *logins) add(who *login, cookie string) (key string) {
	key = rand.Text()
	who.mu.used = time.Now() // not yet shared, so no lock is needed
	l.mu.Lock()
	l.mu.byKey[secretOf(cookie, key)] = who
	l.mu.Unlock()
	l.sweep()
	return key
}

// end removes and closes a login, if it exists.
func (l *logins) end(key secret) {
	l.mu.Lock()
	who := l.mu.byKey[key]
	delete(l.mu.byKey, key)
	l.mu.Unlock()
	if who != nil {
		who.end()
	}
}

// end marks the login as ended and closes its idle connection.
func (who *login) end() {
	who.mu.Lock()
	idle := who.mu.idle
	who.mu.idle, who.mu.ended = nil, true
	who.mu.Unlock()
	idle.close()
}

// sweep ends idle logins, those of deleted or changed users, and the oldest ones beyond maxLogins.
func (l *logins) sweep() {
	for {
		var oldest secret
		var since time.Time
		l.mu.Lock()
		all, n := make(map[secret]*login, len(l.mu.byKey)), 0
		maps.Copy(all, l.mu.byKey)
		l.mu.Unlock()
		for key, who := range all {
			who.mu.Lock()
			used := who.mu.used
			who.mu.Unlock()
			if time.Since(used) > loginIdleTimeout || who.in.User() == nil {
				l.end(key)
				continue
			}
			if n++; since.IsZero() || used.Before(since) {
				oldest, since = key, used
			}
		}
		if n <= maxLogins {
			return
		}
		l.end(oldest)
	}
}

func (l *logins) endAll() {
	l.mu.Lock()
	all := l.mu.byKey
	l.mu.byKey = map[secret]*login{}
	l.mu.Unlock()
	for _, who := range all {
		who.end()
	}
}

func (c *Console) logIn(w http.ResponseWriter, r *http.Request) {
	var as struct{ User, Password string }
	if !readJSON(w, r, maxSmallBytes, &as) {
		return
	}
	who, err := c.checkForm(r, as.User, as.Password)
	if err != nil {
		refuse(w, http.StatusUnauthorized, err.Error())
		return
	}
	user := who.in.User()
	if user == nil { // the user was deleted or changed concurrently
		who.end()
		refuse(w, http.StatusUnauthorized, notLoggedIn)
		return
	}
	cookie := rand.Text()
	if shown, err := r.Cookie(c.cookie(r)); err == nil && len(shown.Value) == len(cookie) {
		cookie = shown.Value // shared with another tab, which stays logged in
	}
	http.SetCookie(w, &http.Cookie{Name: c.cookie(r), Value: cookie, Path: "/", HttpOnly: true, Secure: r.TLS != nil, SameSite: http.SameSiteStrictMode})
	writeJSON(w, map[string]any{"user": user.Name, "key": c.logins.add(who, cookie)})
}

// checkForm returns the login for the contents of the login form. The password may be the admin-token, with any user name.
func (c *Console) checkForm(r *http.Request, user, password string) (*login, error) {
	if c.Token != "" && admin.SameSecret(password, c.Token) {
		who := newLogin(r, c.Host.OwnLogin())
		who.byToken = true
		return who, nil
	}
	if why := c.checkOpenAdmin(); why != "" {
		return nil, errors.New(why)
	}
	return c.authenticate(r, user, password)
}

// newLogin returns a login with the addresses of a request.
func newLogin(r *http.Request, in *accounts.Login) *login {
	who := &login{in: in, from: addressOf(r.RemoteAddr), to: &net.TCPAddr{}}
	if to, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr); ok {
		who.to = to
	}
	return who
}

// logOut ends the login of one tab. The cookie is kept for other tabs; it grants nothing without a key.
func (c *Console) logOut(w http.ResponseWriter, r *http.Request) {
	if key, who := c.logins.lookup(r, c.cookie(r)); who != nil {
		c.logins.end(key)
	}
	writeJSON(w, map[string]any{})
}

var (
	errNoPassword = errors.New("this user needs a password")
	errDistant    = errors.New("DENIED this user has no password, so it can use the console only from the server's machine, at a loopback address")
	// A local proxy is indistinguishable from a local user, so no request counts as local once remote access is
	// allowed.
	errGuarded = errors.New("DENIED this user has no password: log in as a user with a password, or with the admin-token as the password")
	errClosed  = errors.New("DENIED this user has no password, and no client port is open to all local users: log in as a user with a password, or set admin-token")
)

// authenticate logs in as an ordinary client does. An attempt as the default user with an empty password is not
// throttled.
func (c *Console) authenticate(r *http.Request, user, password string) (*login, error) {
	who := newLogin(r, c.Host.NewLogin())
	guesses := user != acl.DefaultName || password != ""
	if guesses {
		select {
		case c.logins.guesses <- struct{}{}:
			defer func() { <-c.logins.guesses }()
		case <-r.Context().Done():
			return nil, errors.New("too many concurrent login attempts")
		}
	}
	l, err := c.dial(who, nil)
	if err != nil {
		return nil, err
	}
	err = l.withContext(r.Context(), func() error {
		if guesses {
			return l.hello("AUTH", user, password)
		}
		return l.hello()
	})
	switch u := who.in.User(); {
	case err == nil && u != nil && u.AnyPassword():
		err = c.checkWithoutPassword(r)
	case err != nil && strings.HasPrefix(err.Error(), "NOAUTH"):
		err = errNoPassword
	}
	if err != nil {
		l.close()
		if guesses {
			sleep(c.ctx, guessDelay) // not the request's context: a caller could disconnect early and guess again immediately
		}
		return nil, err
	}
	who.put(l)
	return who, nil
}

// checkWithoutPassword returns an error unless a request may log in as a user that has no password.
func (c *Console) checkWithoutPassword(r *http.Request) error {
	switch v := c.Host.Config.Load(); {
	case c.Token != "":
		return errGuarded
	case !isLocalRequest(r):
		return errDistant
	case !v.AdmitsLocalUsers() && !v.Cluster.AdminTrustLoopback:
		return errClosed
	}
	return nil
}

// sleep waits for d, or until ctx is done.
func sleep(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
}

// isLocalRequest reports whether a request comes from this machine and is addressed to it. Proxied requests do not
// count.
func isLocalRequest(r *http.Request) bool {
	return session.IsLocal(addressOf(r.RemoteAddr)) && admin.IsLoopbackHost(r.Host) && !admin.IsProxied(r)
}

// addressOf parses a request's remote address.
func addressOf(text string) net.Addr {
	a, err := netip.ParseAddrPort(text)
	if err != nil {
		return &net.TCPAddr{} // never counts as local
	}
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(a.Addr().Unmap(), a.Port()))
}
