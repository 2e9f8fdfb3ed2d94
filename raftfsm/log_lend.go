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

// maxLogLeases limits the number of leases that are tracked separately.
const maxLogLeases = 64

// backupPins tracks the log positions that backups in progress still need.
type backupPins struct {
	lock.Leaf
	exports map[*Export]uint64 // the last index of each open export
	leases  []logLease         // in ascending order of both index and expiry
	named   map[string]logLease
}

// logLease retains the log from an index until it expires.
type logLease struct {
	fromIndex uint64
	expiresAt time.Duration // in Options.Uptime
}

// endedLease is the fromIndex of a named lease that has been ended. The lease is remembered until it expires, so that a
// request that was still in progress does not renew it.
const endedLease = math.MaxUint64

// pinExport retains the log from index until unpinExport.
func (l *backupPins) pinExport(x *Export, index uint64) {
	l.Lock()
	defer l.Unlock()
	if l.exports == nil {
		l.exports = map[*Export]uint64{}
	}
	l.exports[x] = index
}

func (l *backupPins) unpinExport(x *Export) {
	l.Lock()
	defer l.Unlock()
	delete(l.exports, x)
}

// addLease adds a lease, and drops those that have expired or that the new one covers.
func (l *backupPins) addLease(now time.Duration, lease logLease) {
	l.Lock()
	defer l.Unlock()
	l.leases = slices.DeleteFunc(l.leases, func(o logLease) bool {
		return o.expiresAt <= now || o.fromIndex >= lease.fromIndex && o.expiresAt <= lease.expiresAt
	})
	if len(l.leases) == maxLogLeases { // merge the two oldest, keeping the lower index and the later expiry
		l.leases[1].fromIndex = l.leases[0].fromIndex
		l.leases = slices.Delete(l.leases, 0, 1)
	}
	l.leases = append(l.leases, lease)
}

// setNamedLease replaces the lease with that name, unless it has been ended. It reports false if there are too many names.
func (l *backupPins) setNamedLease(now time.Duration, name string, lease logLease) bool {
	l.Lock()
	defer l.Unlock()
	maps.DeleteFunc(l.named, func(_ string, o logLease) bool { return o.expiresAt <= now })
	old, exists := l.named[name]
	if !exists && len(l.named) == maxLogLeases {
		return false
	}
	if l.named == nil {
		l.named = map[string]logLease{}
	}
	if old.fromIndex != endedLease {
		l.named[name] = lease
	}
	return true
}

// lowest returns the lowest index that an open export or an unexpired lease retains. ok is false if there is none.
func (l *backupPins) lowest(now time.Duration) (index uint64, ok bool) {
	l.Lock()
	defer l.Unlock()
	for _, o := range slices.AppendSeq(slices.Clone(l.leases), maps.Values(l.named)) {
		if o.expiresAt > now && o.fromIndex != endedLease && (!ok || o.fromIndex < index) {
			index, ok = o.fromIndex, true
		}
	}
	if len(l.exports) > 0 {
		first := slices.Min(slices.Collect(maps.Values(l.exports)))
		if !ok || first < index {
			index, ok = first, true
		}
	}
	return index, ok
}

// RenewLogLease retains the entry at index and all later entries for the next LendTime. It replaces the earlier
// index of a named lease. An empty name stands for a new lease.
func (g *Group) RenewLogLease(name string, index uint64) {
	now := g.opts.Uptime()
	if lease := (logLease{index, now + LendTime}); name == "" || !g.backupPins.setNamedLease(now, name, lease) {
		g.backupPins.addLease(now, lease)
	}
}

// EndLogLease ends a named lease. The next checkpoint truncates the log that the lease has retained.
func (g *Group) EndLogLease(name string) {
	now := g.opts.Uptime()
	g.backupPins.setNamedLease(now, name, logLease{endedLease, now + LendTime})
}
