package session

import (
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/acl"
	"github.com/larder-db/larder/server/session/internal/origin"
	"github.com/larder-db/larder/server/session/internal/permissions"
)

// nextDB returns the database in which the client's next command runs, taking queued SELECTs into account.
func (s *session) nextDB() int {
	if s.multi != nil {
		return s.multi.DB
	}
	return s.db
}

// selectedAfter returns the selected database after a queued command, given the one before it.
func (h *Host) selectedAfter(db int, q *queuedCommand, duties origin.Duties) int {
	if q.Entry.Row.Has(command.SelectsDatabase) {
		if next, errText := h.parseDBIndex(q.Args[1], duties); errText == "" {
			return next
		}
	}
	return db
}

// HidesChannel reports whether a channel carries the notifications of a database that u may not access.
func HidesChannel(u *acl.User, channel string) bool { return permissions.HidesChannel(u, channel) }

// Hides implements pubsub.Screen.
func (s subscriber) Hides(channel []byte) bool {
	u := s.identity.User()
	return u.Rights.Bound() && HidesChannel(u, string(channel))
}
