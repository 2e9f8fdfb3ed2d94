package index

import (
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/varint"
	"github.com/larder-db/larder/search/schema"
)

// Refresh describes a pass that brings the documents of an index up to a new schema or format. Queries that do not need
// its result continue meanwhile. It is immutable.
type Refresh struct {
	Slot   int  // the documents of earlier slots are done
	Fields int  // the number of leading fields that are complete in all slots
	Format bool // the remaining documents have upgradableVersion
}

func (r *Refresh) append(b []byte) []byte {
	if r == nil {
		return b
	}
	format := uint64(0)
	if r.Format {
		format = 1
	}
	return varint.Append(b, uint64(r.Slot), uint64(r.Fields), format)
}

func decodeRefresh(d *varint.Decoder) *Refresh {
	if !d.More() {
		return nil
	}
	return &Refresh{Slot: int(d.Uvarint()), Fields: int(d.Uvarint()), Format: d.Uvarint() == 1}
}

// reanalyzes reports whether the documents of a slot must be indexed again although their values are unchanged.
func (r *Refresh) reanalyzes(slot int) bool { return r != nil && r.Format && slot >= r.Slot }

// Alter gives an index a definition that extends its current one, and starts a Refresh.
func (b *Batch) Alter(i int, spec string) error {
	def, err := schema.Decode([]byte(spec))
	if err != nil {
		return err
	}
	e := b.edit(i)
	next := Refresh{Fields: len(e.Def.Fields)}
	if e.Refresh != nil {
		next.Fields, next.Format = e.Refresh.Fields, e.Refresh.Format
	}
	e.Spec, e.Def, e.Refresh = spec, def, &next
	if err := e.openVectors(b.store.db, b.store.options.Vectors); err != nil {
		return err
	}
	return b.putDefinition(e.Index)
}

// AdvanceRefresh records that the Refresh of an index has reached a slot. It ends at keyspace.SlotCount.
func (b *Batch) AdvanceRefresh(i, slot int) {
	e := b.edit(i)
	next := *e.Refresh
	if next.Slot, e.Refresh = slot, &next; slot == keyspace.SlotCount {
		e.Refresh = nil
	}
}

// NeedsUpgrade reports whether an earlier release has written the Store. Its first batch must then call Upgrade.
func (s *Store) NeedsUpgrade() bool { return s.upgradable || s.placeholders < currentPlaceholders }

// Upgrade schedules the work that brings all indexes to the current format. hidden has the slots that may be importing.
func (b *Batch) Upgrade(hidden *Slots) {
	for i, x := range b.indexes {
		// A refresh adds or completes the placeholders. The releases without placeholders did not count long keys as failures.
		if b.store.placeholders != noPlaceholders && x.Failures == 0 && !b.store.upgradable {
			continue
		}
		again := Refresh{Fields: len(x.Def.Fields)}
		if x.Refresh != nil {
			again.Fields, again.Format = x.Refresh.Fields, x.Refresh.Format
		}
		b.edit(i).Refresh = &again
		if !b.store.upgradable {
			continue
		}
		b.MarkSlots(i, hidden)
		if slices.ContainsFunc(x.Def.Fields, func(f *schema.Field) bool { return f.Type == schema.Text || f.Type == schema.Vector && x.Def.JSON }) {
			b.edit(i).Refresh = &Refresh{Fields: len(x.Def.Fields), Format: true}
		}
	}
	b.store.upgradable, b.store.placeholders = false, currentPlaceholders
}
