package replies

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/limits/spool"
)

// Many client libraries write a whole pipeline before they read the first reply, so a client keeps running commands
// while replies are unread. These limits apply:
//
//   - A client gets at most maxIterationOutput bytes per event loop iteration, so that other clients are served in
//     between.
//   - client-output-buffer-limit limits each client by class, and closes the connection when it is exceeded.
//   - maxmemory-clients limits the unread replies of all clients together. One client's share is shareFactor
//     times the memory that is still free below that limit. So a single client can use most of it, many clients share
//     it, and some always remains for the next one.
//   - A client beyond its share is throttled: it runs no further commands until it has read. If it reads nothing for
//     a timeout, it is disconnected, because a client that sends everything first would never read. Push
//     messages cannot be throttled, so they disconnect it immediately. CLIENT NO-EVICT exempts a client from both.
//
// The first 256 KiB of a client's unread replies are in the heap and reduce the fronts' budget (governor.Budgets). The rest
// is in the spool, which has its own part of maxmemory and overflows to disk.

const (
	maxIterationOutput = 1 << 20  // bytes per client and event loop iteration
	minShare           = 64 << 10 // bytes that a client may always leave unread
	shareFactor        = 3
	// Unread replies may use 1/unreadMemoryDivisor of maxmemory or, if that is unset, of the machine's memory.
	unreadMemoryDivisor = 4
	// minTotalUnread is the lower bound on that amount.
	minTotalUnread = 32 << 20
	// assumedMachineMemory is used if the machine's memory is unknown.
	assumedMachineMemory = 4 << 30

	// Spooled replies may use 1/spoolMemoryDivisor of maxmemory, but at least minSpoolMemory bytes. The fronts' budget
	// already excludes that memory (governor.Budgets). An explicit maxmemory-clients overrides both.
	spoolMemoryDivisor = 16
	minSpoolMemory     = 16 << 20

	// DefaultReadTimeout is how long a throttled client may read nothing before it is disconnected.
	DefaultReadTimeout = 5 * time.Second
	// spillTimeoutFactor multiplies that time while replies are spilled to disk and there is room for more.
	spillTimeoutFactor = 12
)

// Settings provides the current configuration. *config.Config implements it.
type Settings interface {
	Load() *config.Values
	// Memory returns the machine's memory, or 0 if it is unknown.
	Memory() int64
}

// Budget is the memory for the unread replies of all clients of a process. It is safe for concurrent use.
type Budget struct {
	Settings Settings
	Spool    *spool.Pool
	Log      *slog.Logger
	// Unread returns the unread bytes of all connections.
	Unread func() int64

	// These count the clients that were closed for exceeding their own limit, and because the budget was short.
	OverLimit, Evicted *atomic.Int64
	// Unknown counts the unknown outcomes that clients have met.
	Unknown *atomic.Int64
}

// totalLimit returns the limit for the unread replies of all clients. machine is the machine's memory, or 0 if it is unknown.
func totalLimit(v *config.Values, machine int64) int64 {
	c := v.MaxMemoryClients
	switch {
	case c.Percent > 0 && v.MaxMemory.Bytes > 0:
		return v.MaxMemory.Bytes / 100 * int64(c.Percent)
	case c.Bytes > 0:
		return c.Bytes
	case v.MaxMemory.Bytes > 0:
		return max(v.MaxMemory.Bytes/unreadMemoryDivisor, minTotalUnread)
	case machine > 0:
		return max(machine/unreadMemoryDivisor, minTotalUnread)
	}
	return assumedMachineMemory / unreadMemoryDivisor
}

// SpoolReserve returns the memory that the spool may occupy without reducing the fronts' budget.
func SpoolReserve(v *config.Values) int64 {
	return max(v.MaxMemory.Bytes/spoolMemoryDivisor, minSpoolMemory)
}

// SpoolLimit returns the limit on the spool's memory. machine is the machine's memory, or 0 if it is unknown.
func SpoolLimit(v *config.Values, machine int64) int64 {
	if v.MaxMemory.Bytes > 0 && v.MaxMemoryClients == (config.MemorySize{}) {
		return SpoolReserve(v)
	}
	return totalLimit(v, machine)
}

// share returns how many bytes one client may currently leave unread.
func (b *Budget) share() int {
	v := b.Settings.Load()
	if b.Spool.OnDisk() > v.MaxReplySpill/2 {
		return minShare
	}
	free := totalLimit(v, b.Settings.Memory()) - b.Unread()
	return int(max(shareFactor*free, minShare))
}
