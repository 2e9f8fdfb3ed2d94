package front

import "github.com/larder-db/larder/internal/invariants"

// Pins is the set of slots that a command has used, in any namespace. While the set is in force, eviction skips these slots, and the
// caller must not fill them. Their locations and values then stay valid, although other slots change.
type Pins struct {
	bits    [Slots / 64]uint64
	list    []uint16 // the slots in bits, each once
	inForce bool     // the set does not change while it is in force
}

// Pins returns the front's pins. Changing them needs the exclusive lock.
func (f *Front) Pins() *Pins { return &f.pins }

func (p *Pins) has(slot uint16) bool { return p.bits[slot/64]&(1<<(slot%64)) != 0 }

// Add adds a slot.
func (p *Pins) Add(slot uint16) {
	p.checkNotInForce()
	if !p.has(slot) {
		p.bits[slot/64] |= 1 << (slot % 64)
		p.list = append(p.list, slot)
	}
}

// Clear empties the set.
func (p *Pins) Clear() {
	p.checkNotInForce()
	for _, slot := range p.list {
		p.bits[slot/64] = 0
	}
	p.list = p.list[:0]
}

// SetInForce sets whether the set is in force.
func (p *Pins) SetInForce(on bool) { p.inForce = on }

// InForce returns the setting of SetInForce.
func (p *Pins) InForce() bool { return p.inForce }

// Protects reports whether a slot must not change now.
func (p *Pins) Protects(slot uint16) bool { return p.inForce && p.has(slot) }

// checkNotInForce precedes a change that must wait for the end of a pause, whatever its slot.
func (p *Pins) checkNotInForce() {
	if invariants.Enabled {
		invariants.Check(!p.inForce, "pins are changed, or deleted data is freed, during a pause")
	}
}

// checkUnprotected precedes a change that adds, moves or removes an entry of a slot.
func (p *Pins) checkUnprotected(slot uint16) {
	if invariants.Enabled {
		invariants.Check(!p.Protects(slot), "a pinned slot changes during a pause")
	}
}
