package keyspace

import (
	"github.com/larder-db/larder/engine/front"
)

// ErrViewLimit is returned by a read over a view if writers changed too many keys while it ran.
var ErrViewLimit = front.ErrViewLimit

// ErrViewInterrupted is returned by a read over a view that InterruptViews has ended.
var ErrViewInterrupted = front.ErrViewInterrupted

// SetViewBudget makes the keyspace's views share a budget with those of other shards. It must precede all reads.
func (ks *Keyspace) SetViewBudget(b *front.ViewBudget) {
	ks.mu.Lock()
	defer ks.mu.Unlock()
	ks.viewBudget = b
	ks.front.SetViewBudget(b)
}

// ViewBudget returns that budget, or nil.
func (ks *Keyspace) ViewBudget() *front.ViewBudget { return ks.viewBudget }

// maxViewChanges returns the number of keys that may change during one view, or 0 for no limit.
func (ks *Keyspace) maxViewChanges() int { return int(front.MaxVersions(ks.budget.Load())) }

// InterruptViews makes the reads over views fail with ErrViewInterrupted, so that Replace need not wait for them. They keep their snapshots
// of the store until they end.
func (ks *Keyspace) InterruptViews() {
	ks.mu.Lock()
	defer ks.publishAndUnlock()
	ks.front.InterruptViews()
}
