package front

// Pins is the set of slots that a command has used, in any namespace. While the set is in force, eviction skips these slots, and the
// caller must not fill them. Their locations and values then stay valid, although other slots change.
type Pins struct {
	bits    [Slots / 64]uint64
	list    []uint16
	inForce bool
}

// Pins returns the front's pins. Changing them needs the exclusive lock.
func (f *Front) Pins() *Pins { return &f.pins }

func (p *Pins) has(slot uint16) bool { return p.bits[slot/64]&(1<<(slot%64)) != 0 }

// Add adds a slot.
func (p *Pins) Add(slot uint16) {
	if !p.has(slot) {
		p.bits[slot/64] |= 1 << (slot % 64)
		p.list = append(p.list, slot)
	}
}

// Clear empties the set.
func (p *Pins) Clear() {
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
