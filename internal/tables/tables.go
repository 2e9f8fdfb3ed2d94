// Package tables accounts for the tables on the Go heap that clients can grow, such as tracked keys and subscriptions.
//
// Each table estimates its own size. Several times a second, the node adds them up, takes the sum from the memory of its fronts,
// and gives a limit to the tables that can shed entries (server/internal/limits/memory). Such a table enforces its limit whenever it
// grows. A new table needs a Kind, an entry in the node's list, a test with package heapsize, and a row in
// server/internal/limits/governor/DESIGN.md.
package tables

import "sync/atomic"

// Kind classifies tables for INFO.
type Kind uint8

// The kinds of tables.
const (
	TrackedKeys Kind = iota
	Leases
	EvalScripts
	CompiledScripts
	LoadedScripts
	TrackedPrefixes
	Subscriptions
	WatchedKeys
	BlockedKeys
	UnconfirmedPops
	Fieldsets
	QueuedCommands
	NumKinds
)

var kindNames = [NumKinds]string{
	"tracked_keys", "leases", "eval_scripts", "compiled_scripts", "loaded_scripts", "tracked_prefixes", "subscriptions",
	"watched_keys", "blocked_keys", "unconfirmed_pops", "fieldsets", "queued_commands",
}

func (k Kind) String() string { return kindNames[k] }

// IsTransient reports whether the table's entries end with a request or a transaction.
func (k Kind) IsTransient() bool {
	return k == QueuedCommands || k == WatchedKeys || k == BlockedKeys || k == UnconfirmedPops
}

// Table describes a table at one point in time.
type Table struct {
	Kind  Kind
	Bytes int64
	// SetLimit is nil if the table cannot shed entries. It takes bytes, or 0 for no limit, and sheds a bounded part of the excess.
	SetLimit func(bytes int64)
}

// Meter holds the size and the limit of a table. Any goroutine may call its methods.
type Meter struct {
	bytes, limit atomic.Int64
}

// Add changes the size.
func (m *Meter) Add(bytes int) { m.bytes.Add(int64(bytes)) }

// Bytes returns the size.
func (m *Meter) Bytes() int64 { return m.bytes.Load() }

// SetLimit sets the limit, or removes it if bytes is 0.
func (m *Meter) SetLimit(bytes int64) { m.limit.Store(bytes) }

// IsOver reports whether the size exceeds the limit.
func (m *Meter) IsOver() bool {
	limit := m.limit.Load()
	return limit > 0 && m.bytes.Load() > limit
}

// TextBytes estimates the allocation for a string of the given length.
func TextBytes(length int) int { return (length + length/16 + 15) &^ 15 }

// SlotBytes estimates the memory of a map's entry whose key and value have the given size together. On average, a map is two
// thirds full.
func SlotBytes(size int) int { return (size + 1) * 3 / 2 }
