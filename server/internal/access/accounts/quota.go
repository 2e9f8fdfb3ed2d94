package accounts

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/server/internal/access/acl"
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
	schedule    atomic.Int64 // the monotonic time up to which commands have used the rate
	connections atomic.Int64 // the identities whose field counted is the account
	commands    atomic.Int64 // lags behind; see Identity.FlushUsage
	rejected    atomic.Int64 // refused attempts to take a connection
	delayed     atomic.Int64 // commands
	delay       atomic.Int64 // nanoseconds
}

// quotaState is a connection's part in its user's usage.
type quotaState struct {
	counted      *Account      // the account whose connections include this one, or nil
	flushedCount uint64        // the number of its commands that have been added to an account
	delayedUntil time.Duration // the monotonic time at which a delayed command may run
	delayedRate  int32         // the rate at which it was scheduled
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

// TakeTurn applies the user's quota to a command. It returns the error text if the user has too many connections. If delayed is
// set, the command must wait until DelayIsOver. clock returns the monotonic time.
func (id *Identity) TakeTurn(rate int32, clock func() time.Duration) (refusal string, delayed bool) {
	if id.MustLogIn() {
		return "", false
	}
	if !id.countConnection(id.account) { // connected without a login while the limit was reached
		return id.account.refuseConnection(), false
	}
	if rate == 0 {
		return "", false
	}
	usage, now := &id.account.usage, clock()
	delay := usage.reserve(now, rate)
	if delay == 0 {
		return "", false
	}
	usage.delayed.Add(1)
	usage.delay.Add(int64(delay))
	id.delayedUntil, id.delayedRate = now+delay, rate
	return "", true
}

// DelayIsOver reports whether the command that TakeTurn has delayed may run. A change of the limit ends the delay.
func (id *Identity) DelayIsOver(now time.Duration) bool {
	return now >= id.delayedUntil || id.User().Quota.Rate != id.delayedRate
}

// countConnection moves the identity to the connections of a. It returns false, and changes nothing, if a has reached its
// limit. The console's connections are limited by the console, and are not counted.
func (id *Identity) countConnection(a *Account) bool {
	if id.counted == a || id.login != nil {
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
	id.uncountConnection()
	id.counted = a
	return true
}

// countAnonymous counts a client that needs no login as a connection of the default user, if that has room.
func (id *Identity) countAnonymous() {
	if id.authenticated && id.remote == nil {
		id.countConnection(id.account)
	}
}

func (id *Identity) uncountConnection() {
	if id.counted != nil {
		left := id.counted.usage.connections.Add(-1)
		invariants.Check(left >= 0, "a user has a negative number of connections")
		id.counted = nil
	}
}

// refuseConnection counts a refusal and returns its error text, which starts like that of maxclients.
func (a *Account) refuseConnection() string {
	a.usage.rejected.Add(1)
	u := a.User()
	return fmt.Sprintf("ERR max number of clients reached for user '%s': close connections, or raise its %s=%d", u.Name, acl.ConnectionsRule, u.Quota.Connections)
}

// FlushUsage adds the connection's new commands to its account, given the number of all. It runs only before the account changes
// and when the counts are read, so that commands need not write to shared memory.
func (id *Identity) FlushUsage(commands uint64) {
	if id.remote != nil { // the client's node counts them
		return
	}
	invariants.Check(commands >= id.flushedCount, "the number of a client's commands has fallen")
	id.account.usage.commands.Add(int64(commands - id.flushedCount))
	id.flushedCount = commands
}

// Leave ends the connection's part in its user's usage. A command that is still delayed returns its place in the schedule.
// Otherwise clients that time out and reconnect would push the schedule ahead without bound.
func (id *Identity) Leave(commands uint64, isDelayed bool) {
	if isDelayed && id.User().Quota.Rate == id.delayedRate {
		id.account.usage.schedule.Add(-int64(time.Second / time.Duration(id.delayedRate)))
	}
	id.FlushUsage(commands)
	id.uncountConnection()
}

// Usage holds a user's statistics on this node.
type Usage struct {
	User                *acl.User
	Connections         int64
	Commands            int64
	RejectedConnections int64
	DelayedCommands     int64
	Delay               time.Duration
}

// Usage returns the statistics of the default user and of all users that have had clients, sorted by name.
func (a *Registry) Usage() (list []Usage) {
	for _, account := range a.all() {
		user, u := account.User(), &account.usage
		x := Usage{user, u.connections.Load(), u.commands.Load(), u.rejected.Load(), u.delayed.Load(), time.Duration(u.delay.Load())}
		if x != (Usage{User: user}) || user.Name == acl.DefaultName {
			list = append(list, x)
		}
	}
	return list
}

// ResetUsage clears the counters of Usage.
func (a *Registry) ResetUsage() {
	for _, account := range a.all() {
		u := &account.usage
		for _, counter := range []*atomic.Int64{&u.commands, &u.rejected, &u.delayed, &u.delay} {
			counter.Store(0)
		}
	}
}
