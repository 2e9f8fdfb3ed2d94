package raftfsm

import (
	"maps"
	"math"
	"slices"
	"time"

	"github.com/larder-db/larder/internal/lock"
)

// A backup client first copies a shard's checkpoint and later requests the log after it, possibly after hours spent on
// other shards. The log is therefore retained from an export's last entry while the export is open, and for LendTime
// after it is closed. Each request for the log retains the remainder for another LendTime. At most maxPinBytes are
// retained below a checkpoint.
//
// A client that names its lease retains only the log from its latest request on, and can end the lease early.

// LendTime is how long the log is retained after a backup has requested part of it.
const LendTime = 5 * time.Minute

const (
	// maxLogLeases limits the leases that are tracked by their names.
	maxLogLeases = 128
	// Other leases are merged if they begin in the same leasePeriod.
	leasePeriod = 10 * time.Second
)

// backupPins tracks the log positions that backups and repairs in progress still need.
type backupPins struct {
	logPins // of exports and repairs

	mu struct {
		lock.Leaf
		leases map[leaseKey]logLease
	}
}

// leaseKey has either a lease's name, or the number of a leasePeriod.
type leaseKey struct {
	name   string
	period time.Duration
}

// logLease retains the log from an index until it expires.
type logLease struct {
	fromIndex uint64
	expiresAt time.Duration // in Options.Uptime
}

// endedLease is the fromIndex of a named lease that has been ended. The lease is remembered until it expires, so that a
// request that was still in progress does not renew it.
const endedLease = math.MaxUint64

// renew sets the index of a lease, unless that has been ended.
func (l *backupPins) renew(now time.Duration, name string, index uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.leases == nil {
		l.mu.leases = map[leaseKey]logLease{}
	}
	maps.DeleteFunc(l.mu.leases, func(_ leaseKey, o logLease) bool { return o.expiresAt <= now })
	key := leaseKey{name: name}
	if old, exists := l.mu.leases[key]; name == "" || !exists && len(l.mu.leases) >= maxLogLeases {
		key = leaseKey{period: now / leasePeriod}
		if merged, exists := l.mu.leases[key]; exists {
			index = min(index, merged.fromIndex)
		}
	} else if old.fromIndex == endedLease {
		return
	}
	l.mu.leases[key] = logLease{index, now + LendTime}
}

// lowest returns the lowest index that a pin or an unexpired lease retains, or endedLease if there is none.
func (l *backupPins) lowest(now time.Duration) uint64 {
	index := slices.Min(append(l.list(0), endedLease)) // first, because an export renews its lease before it ends its pin
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, o := range l.mu.leases {
		if o.expiresAt > now {
			index = min(index, o.fromIndex)
		}
	}
	return index
}

// RenewLogLease retains the entry at index and all later entries for the next LendTime. It replaces the earlier
// index of a named lease. An empty name stands for a new lease.
func (g *Group) RenewLogLease(name string, index uint64) { g.backupPins.renew(g.Uptime(), name, index) }

// EndLogLease ends a named lease. The next checkpoint truncates the log that the lease has retained.
func (g *Group) EndLogLease(name string) { g.RenewLogLease(name, endedLease) }
