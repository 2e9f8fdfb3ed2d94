package session

import (
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/internal/access/accounts"
	"github.com/larder-db/larder/server/internal/access/acl"
	"github.com/larder-db/larder/server/internal/forwarding/origin"
)

// nextDB returns the database in which the client's next command runs, taking queued SELECTs into account.
func (s *session) nextDB() int {
	if s.multi != nil {
		return s.multi.DB
	}
	return s.db
}

// afterLogin adapts the session to its user, who may have changed. Until the client selects a database, it is in
// FirstDatabase. Within a transaction nothing changes, because the databases of its commands are already fixed.
func (s *session) afterLogin() {
	s.limits.Authenticated = !s.identity.MustLogIn()
	isInternal := s.origin != nil || s.identity.SharesLogin() // other nodes and the console name the database themselves
	if !s.limits.Authenticated || s.hasSelected || isInternal || s.runningExec != nil {
		return
	}
	user := s.identity.User()
	if user.Name == s.placedUser { // a renewed or failed login keeps the database, even if the rights have changed
		return
	}
	s.placedUser = user.Name
	db := s.host.FirstDatabase(user)
	s.needsNewProof = s.needsNewProof || db != s.db // it may be in another shard; see noteSelect
	s.db = db
}

// FirstDatabase returns the database in which a user's clients start.
func (h *Host) FirstDatabase(u *acl.User) int {
	db := u.StartDatabase()
	if db >= h.Config.Load().Databases || h.Node.Clustered {
		return 0
	}
	return db
}

// selectedAfter returns the selected database after a queued command, given the one before it.
func (h *Host) selectedAfter(db int, q *queuedCommand, duties origin.Duties) int {
	if q.Entry.Descriptor.Has(command.SelectsDatabase) {
		if next, errText := h.parseDBIndex(q.Args[1], duties); errText == "" {
			return next
		}
	}
	return db
}

// Hides implements pubsub.Screen.
func (s subscriber) Hides(channel []byte) bool {
	u := s.identity.User()
	return u.Rights.Bound() && accounts.HidesChannel(u, string(channel))
}
