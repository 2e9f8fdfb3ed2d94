package session

import (
	"time"

	"github.com/larder-db/larder/server/internal/access/tokens"
	"github.com/larder-db/larder/server/resp"
)

// A login by token has a deadline, which a later login replaces. At the deadline the session starts no more commands,
// and closes once it has answered those in flight. Replying NOAUTH instead would leave broken connections in the pools
// of clients.

// expiredLoginGrace is how long a session may take to send its pending replies after its login has expired.
const expiredLoginGrace = 10 * time.Second

// IsToken reports whether a password is checked as a token, and only as that.
func (h *Host) IsToken(password []byte) bool {
	return h.Tokens != nil && h.Tokens.Enabled() && tokens.IsToken(password)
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
	if s.login != nil || !s.host.IsToken(password) {
		reply(w, s.logIn(string(name), password, command))
		return
	}
	token := string(password[:min(len(password), tokens.MaxBytes+1)])
	verifying := s.block(forWork, nil)
	s.host.Workers.Logins.Go(c.Gone(), func() {
		id, err := s.host.Tokens.Verify(token)
		s.loop.transport.Post(func() {
			verifying.reply(func(s *session, _ any, w *resp.Writer) { reply(w, s.logInByToken(id, err, command)) })
		})
	})
}

// logInByToken applies the result of verifying a token, and returns an error text or "".
func (s *session) logInByToken(id tokens.Identity, err error, by string) (errText string) {
	reason := noSuchUser
	if err != nil {
		reason = err.Error()
	} else if account := s.host.Accounts.enabledAccount(id.User); account != nil {
		return s.completeLogin(byToken, account, id.Expires)
	}
	s.host.Log.Debug("rejected a token", "addr", s.clientAddr(), "reason", reason)
	return s.refuseLogin(byToken, id.User, by, reason)
}

// setLoginDeadline replaces the time at which the session's login ends; zero means never. It has no effect once the
// login has expired.
func (s *session) setLoginDeadline(deadline time.Time) {
	if !s.loginExpired {
		s.loginDeadline = deadline
		s.loop.noteLoginDeadline(deadline)
	}
}

// noteLoginDeadline makes expireLogins check the sessions no later than at deadline, unless that is zero.
func (l *Loop) noteLoginDeadline(deadline time.Time) {
	if !deadline.IsZero() && (l.nextLoginDeadline.IsZero() || deadline.Before(l.nextLoginDeadline)) {
		l.nextLoginDeadline = deadline
	}
}

// expireLogins ends the sessions whose login deadlines have passed.
func (l *Loop) expireLogins() {
	if l.nextLoginDeadline.IsZero() {
		return
	}
	now := l.host.Tokens.Now()
	if now.Before(l.nextLoginDeadline) {
		return
	}
	l.nextLoginDeadline = time.Time{}
	for _, s := range l.sessions {
		if !s.loginDeadline.IsZero() && !now.Before(s.loginDeadline) {
			s.expireLogin(now)
		}
		l.noteLoginDeadline(s.loginDeadline)
	}
}

// expireLogin treats the session as if the client had half-closed its connection, except that commands which have not
// started are dropped. Messages stop immediately, or a client that reads slowly could keep receiving them.
func (s *session) expireLogin(now time.Time) {
	if s.loginExpired || s.replicaGone != nil { // the grace period is over, or the output never ends
		s.conn.Close()
		return
	}
	s.host.Log.Debug("closing a connection whose token has expired", "addr", s.clientAddr(), "user", s.userName())
	s.loginExpired, s.loginDeadline = true, now.Add(expiredLoginGrace)
	s.unsubscribeAll()
	s.untrack()
	s.endMonitor()
	s.conn.PauseReading()
	s.EOF(s.conn)
}
