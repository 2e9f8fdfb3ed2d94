package session

import (
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/internal/access/accounts"
	"github.com/larder-db/larder/server/internal/access/acl"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// forRate is the kind of wait for the user's rate limit. It is polled, because timeouts are handled in groups, which
// would release the commands in bursts.
var forRate = &waitKind{name: "rate", blocked: true, poll: func(s *session, _ any, _ time.Time) bool {
	return s.identity.DelayIsOver(process.Uptime())
}}

// outlivesClient reports whether a wait continues after the client has hung up, although it counts as blocked. A client that
// has turned its replies off, or is about to, has not given up on the commands that its rate delays.
func (s *session) outlivesClient() bool {
	if s.waits.kind != forRate {
		return false
	}
	return s.client.replyOff || s.req.entry != nil && s.req.entry.Name == "client|reply"
}

// checkQuota applies the limits of u to a command, whose entry may be nil. Commands that log in or out are exempt, so that a client
// of the default user can always switch to another.
func checkQuota(id *accounts.Identity, u *acl.User, e *Entry) verdict {
	if e != nil && e.Descriptor.Flags&command.NoAuth != 0 {
		return verdict{}
	}
	refusal, delayed := id.TakeTurn(u.Quota.Rate, process.Uptime)
	if delayed {
		return verdict{wait: forRate}
	}
	return verdict{refusal: refusal}
}

// UserUsage returns the statistics of the default user and of all users that have had clients, sorted by name. It must
// not be called on a loop.
func (h *Host) UserUsage() []accounts.Usage {
	h.observed.usageFlush.Get()
	return h.Accounts.Usage()
}

// ResetUserUsage clears the counters of UserUsage. Loop.ResetStats must have run on all loops before.
func (h *Host) ResetUserUsage() { h.Accounts.ResetUsage() }

// flushUsage adds the counts of all loops to the accounts.
func (h *Host) flushUsage() []struct{} {
	return Ask(h, func(l *Loop) struct{} {
		l.flushUsage()
		return struct{}{}
	})
}

func (l *Loop) flushUsage() {
	for _, s := range l.sessions {
		s.identity.FlushUsage(s.commandCount)
	}
}
