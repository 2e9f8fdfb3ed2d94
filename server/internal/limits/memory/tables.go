package memory

import (
	"github.com/larder-db/larder/internal/tables"
	"github.com/larder-db/larder/server/internal/limits/eviction"
	"github.com/larder-db/larder/server/internal/limits/governor"
)

// minTableChange is the change of the tables, in bytes, from which the memory is divided again without delay.
const minTableChange = 512 << 10

// TableUsage describes the tables that clients can grow. Sizes are in bytes.
type TableUsage struct {
	ByKind [tables.NumKinds]int64
	Total  int64
	Limit  int64 // of each table that can shed entries; 0 for none
}

// TableUsage returns the current sizes of the tables.
func (mgr *Manager) TableUsage() TableUsage {
	u := TableUsage{Limit: mgr.tableLimit.Load()}
	for _, t := range mgr.Node.Tables() {
		u.ByKind[t.Kind] += t.Bytes
		u.Total += t.Bytes
	}
	return u
}

// FollowTables divides the memory again if the tables have changed. That includes their shedding, which thereby continues.
func (mgr *Manager) FollowTables() {
	if mgr.Policy().Budget == 0 {
		return
	}
	if change := mgr.TableUsage().Total - mgr.dividedTables.Load(); max(change, -change) >= minTableChange {
		mgr.Divide()
	}
}

// limitTables sets the limit of the tables that can shed entries, given the budget that they share with the fronts, and the
// memory that those use. It returns governor.TableBudget.Charges.
func (mgr *Manager) limitTables(p *eviction.Policy, fronts, data int64) (heap, fromFronts int64) {
	list, connections := mgr.Node.Tables(), mgr.Node.ConnectionMemory()
	b := governor.TableBudget{MaxMemory: mgr.Config.Load().MemoryBudget(), Fronts: fronts, AllInMemory: p.AllInMemory, Data: data, Fixed: connections}
	b.Transient = mgr.Views.ExcessHeap()
	var sizes []int64
	var total, sheddable, limit int64
	for _, t := range list {
		total += t.Bytes
		switch {
		case t.SetLimit != nil:
			sizes = append(sizes, t.Bytes)
			sheddable += t.Bytes
		case t.Kind.IsTransient():
			b.Transient += t.Bytes
		default:
			b.Fixed += t.Bytes
		}
	}
	if p.Budget > 0 {
		limit = governor.TableLimit(b.Room(), sizes)
	}
	for _, t := range list {
		if t.SetLimit != nil {
			t.SetLimit(limit)
		}
	}
	mgr.tableLimit.Store(limit)
	mgr.dividedTables.Store(total)
	if p.Budget == 0 {
		return 0, 0
	}
	return b.Charges(sheddable)
}
