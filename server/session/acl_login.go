package session

import (
	"crypto/x509"
	"time"

	"github.com/larder-db/larder/server/certs"
	"github.com/larder-db/larder/server/internal/access/accounts"
	"github.com/larder-db/larder/server/internal/access/tokens"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/transport"
)

// loggedClient adapts a client to accounts.Connection.
type loggedClient struct{ Client }

func (c loggedClient) InTransaction() bool { return c.s.multi != nil || c.s.runningExec != nil }
func (c loggedClient) Commands() uint64    { return c.s.commandCount }

// NewLogin returns a Login that has not authenticated yet. Connections join it through Conn.User.
func (h *Host) NewLogin() *accounts.Login { return h.Accounts.NewLogin() }

// OwnLogin returns a Login with all permissions, for the server's internal connections.
func (h *Host) OwnLogin() *accounts.Login { return h.Accounts.OwnLogin() }

// OwnImporter is the transport.Conn.User of a connection over which the server imports data into itself. The restrictions on clients
// do not apply to it: it has all permissions, and calls commands by their names from before rename-command.
type OwnImporter struct{}

// IsToken reports whether a password is checked as a token, and only as that.
func (h *Host) IsToken(password []byte) bool {
	return h.Tokens != nil && h.Tokens.Enabled() && tokens.IsToken(password)
}

// Authenticate logs the client in as the named user, and returns the error text, or "". It fails if the user is unknown, is disabled
// or has too many connections, or if the password is wrong. by is the command name to record in ACL LOG.
// Both reject tokens, which need LogInThen.
func (c Client) Authenticate(name, password, by []byte) (errText string) {
	s := c.s
	if s.host.IsToken(password) { // a user without a password would accept it
		return s.host.Accounts.RefuseToken(loggedClient{c}, string(by))
	}
	errText = s.identity.LogIn(loggedClient{c}, string(name), password, string(by))
	s.afterLogin()
	return errText
}

// LogInThen authenticates the client with a password, or with a token, for which it ignores name. It then calls answer
// to write the reply, or writes an error. by is the command name to record in ACL LOG. A token is verified on a worker,
// so answer may be called after the handler has returned, and must not use the handler's arguments or writer.
func (c Client) LogInThen(name, password, by []byte, w *resp.Writer, answer func(w *resp.Writer)) {
	s, command := c.s, string(by)
	reply := func(w *resp.Writer, errText string) {
		if errText != "" {
			w.Error(errText)
		} else {
			answer(w)
		}
	}
	if s.identity.SharesLogin() || !s.host.IsToken(password) {
		reply(w, c.Authenticate(name, password, by))
		return
	}
	token := string(password[:min(len(password), tokens.MaxBytes+1)])
	verifying := s.block(forWork, nil)
	s.host.Workers.Logins.Go(c.Gone(), func() {
		id, err := s.host.Tokens.Verify(token)
		s.loop.transport.Post(func() {
			verifying.reply(func(s *session, _ any, w *resp.Writer) {
				errText, reason := s.identity.LogInByToken(loggedClient{c}, id, err, command)
				if reason != "" {
					s.host.Log.Debug("rejected a token", "addr", c.Addr(), "reason", reason)
				}
				s.afterLogin()
				s.loop.loginDeadlines.Note(s.identity.Deadline())
				reply(w, errText)
			})
		})
	})
}

// Certified implements transport.Handler. Under tls-auth-clients-user, it logs the client in as the first
// enabled user that its certificate names.
func (s *session) Certified(c *transport.Conn, cert *x509.Certificate) {
	names := certs.UserNames(cert, s.host.Config.Load().TLS.AuthClientsUser)
	if len(names) == 0 || c.Trusted() {
		return
	}
	if errText := s.identity.LogInByCertificate(loggedClient{Client{s}}, names); errText != "" {
		c.Write(encodeError(errText)) // as for maxclients; it must not continue as the default user
		c.CloseAfterFlush()
	}
	s.afterLogin()
}

// expireLogins ends the sessions whose login deadlines have passed.
func (l *Loop) expireLogins() {
	if !l.loginDeadlines.Any() {
		return
	}
	now := l.host.Tokens.Now()
	if !l.loginDeadlines.TakeDue(now) {
		return
	}
	for _, s := range l.sessions {
		if deadline := s.identity.Deadline(); !deadline.IsZero() && !now.Before(deadline) {
			s.expireLogin(now)
		}
		l.loginDeadlines.Note(s.identity.Deadline())
	}
}

// expireLogin treats the session as if the client had half-closed its connection, except that commands which have not
// started are dropped. Messages stop immediately, or a client that reads slowly could keep receiving them.
func (s *session) expireLogin(now time.Time) {
	if s.identity.HasExpired() || s.listener.IsReplica() { // the grace period is over, or the output never ends
		s.conn.Close()
		return
	}
	s.host.Log.Debug("closing a connection whose token has expired", "addr", s.clientAddr(), "user", s.identity.UserName())
	s.identity.Expire(now)
	s.listener.UnsubscribeAll()
	s.tracking.TurnOff()
	s.endMonitor()
	s.conn.PauseReading()
	s.EOF(s.conn)
}
