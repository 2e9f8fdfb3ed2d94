package front

import "slices"

// A key may be overwritten before it is known whether the store has it. It then counts twice, as the new key and as the record that it
// may have replaced, so that the counts of its namespace are upper bounds. The owner later reports what the store had.

// OverwriteUnread prepares the cold key at l for a Put that does not depend on its record. It inserts a placeholder, which the caller
// must replace, and assumes that the record counts in Growth with the given bytes.
func (f *Front) OverwriteUnread(l *Loc, placeholder Item, assumedBytes int64, clock uint32) error {
	f.noteChange(l)
	if err := f.Fill(l, placeholder, clock); err != nil {
		return err
	}
	l.countLive(true, false, 1)
	f.NoteRemoved(l.Space, assumedBytes-DataBytes(len(l.Key), len(placeholder.Value), 0))
	return nil
}

// Overwritten describes a stored key that OverwriteUnread has replaced.
type Overwritten struct {
	Slot   uint16
	Hash   uint64
	Expire int64
}

// NoteOverwritten removes such a key from the counts. checkpoint is the walk of the checkpoint that replaces its record, or nil if
// that has not begun. The namespace may have been dropped.
func (f *Front) NoteOverwritten(sp *Space, o Overwritten, checkpoint *Walk) {
	l := Loc{Space: sp, Slot: o.Slot, Hash: o.Hash}
	if !sp.dead {
		l.slot = sp.slotFor(o.Slot)
		l.countLive(true, o.Expire != 0, -1)
	}
	if checkpoint == nil {
		f.noteSuperseded(&l, o.Expire)
		return
	}
	if i := slices.Index(checkpoint.spaces, sp); i >= 0 {
		checkpoint.counts[i][o.Slot]--
	}
	if o.Expire == 0 {
		return
	}
	list := checkpoint.superseded
	if len(list) == cap(list) { // append grows a long slice in smaller steps, which leaves more garbage
		list = slices.Grow(list, len(list))
	}
	checkpoint.superseded = append(list, Deadline{o.Expire, o.Hash, sp.Number, o.Slot})
}

// NoteNotStored records that the store did not have a key of a slot that OverwriteUnread has replaced.
func (f *Front) NoteNotStored(sp *Space, slot uint16) {
	if !sp.dead {
		f.noteWastedLookup(&Loc{Space: sp, Slot: slot})
	}
}
