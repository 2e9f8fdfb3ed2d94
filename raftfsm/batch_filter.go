package raftfsm

import (
	"sync/atomic"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/lock"
)

// keyFilter reports whether an entry in flight may change a key. It is a counting filter over the footprints of the
// batches in flight. A batch is added before it goes to Raft, and removed once it is applied or has failed.
//
// Only transactions with watched keys query the filter. While no client watches a key, footprints are not computed and
// every batch counts as touching all keys. That includes the batches still in flight when the first WATCH arrives.
type keyFilter struct {
	enabled atomic.Bool

	mu struct {
		lock.Leaf
		cells     []uint32 // number of references to each cell; allocated on first use
		wildcards int      // number of batches that may touch any key
	}
}

// footprint returns the batch's footprint, or one that covers all keys while the filter is disabled.
func (f *keyFilter) footprint(b *engine.Batch) engine.Footprint {
	if !f.enabled.Load() {
		return engine.Footprint{All: true}
	}
	return b.Footprint()
}

func (f *keyFilter) add(p engine.Footprint) { f.adjust(p, 1) }

func (f *keyFilter) remove(p engine.Footprint) { f.adjust(p, -1) }

// adjust adds n to the counter of every cell in the footprint.
func (f *keyFilter) adjust(p engine.Footprint, n int) {
	if !p.All && len(p.Cells) == 0 {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if p.All {
		f.mu.wildcards += n
		return
	}
	if f.mu.cells == nil {
		f.mu.cells = make([]uint32, engine.FootprintCells)
	}
	for _, c := range p.Cells {
		f.mu.cells[c] += uint32(n)
	}
}

// mayTouch reports whether a batch in flight may touch one of the cells.
func (f *keyFilter) mayTouch(cells []uint16) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.wildcards > 0 {
		return true
	}
	if f.mu.cells == nil {
		return false
	}
	for _, c := range cells {
		if f.mu.cells[c] > 0 {
			return true
		}
	}
	return false
}

// SetWatched turns tracking of the keys of proposed batches on or off. It must be on while ProposeAdmitted is in use.
func (g *Group) SetWatched(on bool) { g.filter.enabled.Store(on) }

// Admission lets the callback of ProposeAdmitted check commands for conflicts with the batches in flight. No other
// batch can be proposed while the callback runs.
type Admission struct {
	filter *keyFilter
	// combined footprint of the commands admitted so far
	admitted      engine.Footprint
	admittedCells map[uint16]bool // admitted.Cells as a set

	// Term is the term in which this node leads. It is 0 if the node does not lead, or may not have applied everything
	// that earlier leaders committed.
	Term uint64
}

// Free reports whether neither an entry in flight nor a previously admitted command can touch one of the cells. If so,
// all earlier entries that touched them have been applied.
func (a *Admission) Free(cells []uint16) bool {
	if a.admitted.All || a.filter.mayTouch(cells) {
		return false
	}
	for _, c := range cells {
		if a.admittedCells[c] {
			return false
		}
	}
	return true
}

// Admit records the footprint of a command that is added to the batch.
func (a *Admission) Admit(p engine.Footprint) {
	if a.admitted.All = a.admitted.All || p.All; a.admitted.All {
		a.admitted.Cells = nil
		return
	}
	a.admitted.Cells = append(a.admitted.Cells, p.Cells...)
	if a.admittedCells == nil {
		a.admittedCells = map[uint16]bool{}
	}
	for _, c := range p.Cells {
		a.admittedCells[c] = true
	}
}

// ProposeAdmitted is Propose for a batch whose commands require certain keys to be unchanged. It calls fill while all
// other proposals are blocked. fill adds the admissible commands to the batch, and returns false if there are none; it
// must not block or call the group. ProposeAdmitted returns the result of fill, and proposes the batch only if that is
// true. Such a batch must not be recalled.
func (g *Group) ProposeAdmitted(p *Proposal, fill func(a *Admission) bool) bool {
	g.proposeMu.Lock()
	defer g.proposeMu.Unlock()
	a := Admission{filter: &g.filter, Term: g.LeaderTerm()}
	if !fill(&a) {
		return false
	}
	g.propose(p, a.admitted)
	return true
}

// LeaderTerm returns the current term if CanRead is true, and 0 otherwise.
func (g *Group) LeaderTerm() uint64 {
	if term := g.barrierTerm.Load(); g.CanRead() && term == g.barrierTerm.Load() {
		return term
	}
	return 0
}

// batchFinished removes the footprint of a batch that was applied, recalled or failed from the filter, and calls
// Options.OnLanded if the filter is enabled.
func (g *Group) batchFinished(p engine.Footprint) {
	g.filter.remove(p)
	if g.filter.enabled.Load() {
		g.opts.OnLanded()
	}
}
