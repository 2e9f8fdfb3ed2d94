package session

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/acl"
	"github.com/larder-db/larder/server/node"
)

// Each node enforces a user's quota for its own clients, before it routes or forwards their commands.
//
// The rate is limited with the generic cell rate algorithm: each command advances the user's schedule by one interval,
// and waits while the schedule is more than rateBurst ahead of the clock. A connection holds one place in the schedule
// at a time, so a user's connections take turns, and a waiting connection's input is not read.

// rateBurst is how far a user may run ahead of its rate after an idle period.
const rateBurst = time.Second

// accountUsage holds the counters of an Account, which all loops share.
type accountUsage struct {
	schedule    atomic.Int64 // the node.Monotonic time up to which commands have used the rate
	connections atomic.Int64
	commands    atomic.Int64 // lags behind; see session.flushUsage
	rejected    atomic.Int64 // refused attempts to take a connection
	delayed     atomic.Int64 // commands
	delay       atomic.Int64 // nanoseconds
}

// quotaState is a session's part in its user's usage.
type quotaState struct {
	counted      *Account      // the account whose connections include the session, or nil
	flushedCount uint64        // the part of commandCount that has been added to an account
	delayedUntil time.Duration // the node.Monotonic time at which a delayed command may run
	delayedRate  int32         // the rate at which it was scheduled
}

// forRate is the kind of wait for the user's rate limit. It is polled, because timeouts are handled in groups, which
// would release the commands in bursts. A change of the limit ends it.
var forRate = &waitKind{name: "rate", blocked: true, poll: func(s *session, _ any, _ time.Time) bool {
	return node.Monotonic() >= s.delayedUntil || s.account.User().Quota.Rate != s.delayedRate
}}

// outlivesClient reports whether a wait continues after the client has hung up, although it counts as blocked. A client that
// has turned its replies off, or is about to, has not given up on the commands that its rate delays.
func (s *session) outlivesClient() bool {
	if s.waits.kind != forRate {
		return false
	}
	return s.client.replyOff || s.req.entry != nil && s.req.entry.Name == "client|reply"
}

// reserve takes the next place in the schedule, and returns how long the command must wait.
func (u *accountUsage) reserve(now time.Duration, rate int32) time.Duration {
	for {
		old := u.schedule.Load()
		next := max(time.Duration(old), now) + time.Second/time.Duration(rate)
		if u.schedule.CompareAndSwap(old, int64(next)) {
			return max(next-now-rateBurst, 0)
		}
	}
}

// enforceQuota applies the limits of the request's user. Commands that log in or out are exempt, so that a client of the
// default user can always switch to another.
func (s *session) enforceQuota(r *request) step {
	if r.entry != nil && r.entry.Row.Flags&command.NoAuth != 0 || s.mustLogIn() {
		return proceed
	}
	if s.counted != s.account && !s.countConnection(s.account) { // connected without a login while the limit was reached
		return s.reject(r, s.account.refuseConnection())
	}
	rate := r.user.Quota.Rate
	if rate == 0 {
		return proceed
	}
	usage, now := &s.account.usage, node.Monotonic()
	delay := usage.reserve(now, rate)
	if delay == 0 {
		return proceed
	}
	usage.delayed.Add(1)
	usage.delay.Add(int64(delay))
	s.delayedUntil, s.delayedRate = now+delay, rate
	return s.obey(r, verdict{wait: forRate})
}

// countConnection moves the session to the connections of a. It returns false, and changes nothing, if a has reached its
// limit. The console's connections are limited by the console, and are not counted.
func (s *session) countConnection(a *Account) bool {
	if s.counted == a || s.login != nil {
		return true
	}
	for limit := int64(a.User().Quota.Connections); ; {
		n := a.usage.connections.Load()
		if limit > 0 && n >= limit {
			return false
		}
		if a.usage.connections.CompareAndSwap(n, n+1) {
			break
		}
	}
	s.uncountConnection()
	s.counted = a
	return true
}

// countAnonymous counts a client that needs no login as a connection of the default user, if that has room.
func (s *session) countAnonymous() {
	if s.authenticated && s.origin == nil {
		s.countConnection(s.account)
	}
}

func (s *session) uncountConnection() {
	if s.counted != nil {
		s.counted.usage.connections.Add(-1)
		s.counted = nil
	}
}

// refuseConnection counts a refusal and returns its error text, which starts like that of maxclients.
func (a *Account) refuseConnection() string {
	a.usage.rejected.Add(1)
	u := a.User()
	return fmt.Sprintf("ERR max number of clients reached for user '%s': close connections, or raise its %s=%d", u.Name, acl.ConnectionsRule, u.Quota.Connections)
}

// flushUsage adds the session's commands to its account. It runs only before the account changes and when the counts
// are read, so that commands need not write to shared memory.
func (s *session) flushUsage() {
	if s.origin != nil { // the client's node counts them
		return
	}
	s.account.usage.commands.Add(int64(s.commandCount - s.flushedCount))
	s.flushedCount = s.commandCount
}

// leaveAccount ends the session's part in its user's usage. A delayed command returns its place in the schedule.
// Otherwise clients that time out and reconnect would push the schedule ahead without bound.
func (s *session) leaveAccount() {
	if s.waits.kind == forRate && s.account.User().Quota.Rate == s.delayedRate {
		s.account.usage.schedule.Add(-int64(time.Second / time.Duration(s.delayedRate)))
	}
	s.flushUsage()
	s.uncountConnection()
}

// UserUsage holds a user's statistics on this node.
type UserUsage struct {
	User                *acl.User
	Connections         int64
	Commands            int64
	RejectedConnections int64
	DelayedCommands     int64
	Delay               time.Duration
}

// flushUsage adds the counts of all loops to the accounts.
func (h *Host) flushUsage() []struct{} {
	return Ask(h, func(l *Loop) struct{} {
		l.flushUsage()
		return struct{}{}
	})
}

// UserUsage returns the statistics of the default user and of all users that have had clients, sorted by name. It must
// not be called on a loop.
func (h *Host) UserUsage() (list []UserUsage) {
	h.observed.usageFlush.Get()
	for _, a := range h.Accounts.all() {
		user, u := a.User(), &a.usage
		x := UserUsage{user, u.connections.Load(), u.commands.Load(), u.rejected.Load(), u.delayed.Load(), time.Duration(u.delay.Load())}
		if x != (UserUsage{User: user}) || user.Name == acl.DefaultName {
			list = append(list, x)
		}
	}
	return list
}

// ResetUserUsage clears the counters of UserUsage. Loop.ResetStats must have run on all loops before.
func (h *Host) ResetUserUsage() {
	for _, a := range h.Accounts.all() {
		for _, counter := range []*atomic.Int64{&a.usage.commands, &a.usage.rejected, &a.usage.delayed, &a.usage.delay} {
			counter.Store(0)
		}
	}
}

func (l *Loop) flushUsage() {
	for _, s := range l.sessions {
		s.flushUsage()
	}
}
