package calltag

import (
	"encoding/binary"
	"errors"

	"github.com/larder-db/larder/internal/varint"
)

// Kinds of fields.
const (
	fieldTags      = 1
	fieldLedgerEnd = 2
	fieldReads     = 3
)

// Flags of a tag. Form takes the bits from formShift on.
const (
	flagTraced = 1 << iota
	flagNewLedger
	flagRESP3
	flagBlocked
	flagEarlier
	flagPublishes
	formShift = iota
)

// ErrMalformed is returned for an extension that cannot be decoded.
var ErrMalformed = errors.New("malformed extension of a log entry")

// Extension holds the fields of an entry's extension.
type Extension struct {
	Tags        []Tag
	EndedLedger uint64 // no later entry has a call of this ledger; 0 for none
}

// IsEmpty reports whether the extension has no field.
func (x *Extension) IsEmpty() bool { return len(x.Tags) == 0 && x.EndedLedger == 0 }

// Append appends the encoded extension to b.
func (x *Extension) Append(b []byte) []byte {
	if x.EndedLedger != 0 {
		b = binary.LittleEndian.AppendUint64(append(b, fieldLedgerEnd, 8), x.EndedLedger)
	}
	if len(x.Tags) == 0 {
		return b
	}
	b = append(b, fieldTags)
	start := len(b)
	previous := &Tag{}
	for i := range x.Tags {
		b = appendTag(b, &x.Tags[i], previous)
		previous = &x.Tags[i]
	}
	var buf [binary.MaxVarintLen64]byte
	length := binary.AppendUvarint(buf[:0], uint64(len(b)-start))
	b = append(b, length...)
	copy(b[start+len(length):], b[start:])
	copy(b[start:], length)
	for i := range x.Tags {
		if reads := x.Tags[i].Reads; len(reads) > 0 {
			index := binary.AppendUvarint(buf[:0], uint64(i))
			b = varint.Append(b, fieldReads, uint64(len(index)+len(reads)))
			b = append(append(b, index...), reads...)
		}
	}
	return b
}

func appendTag(b []byte, t, previous *Tag) []byte {
	flags := uint64(t.Form)<<formShift |
		flagIf(t.Ledger != 0, flagTraced) |
		flagIf(t.Ledger != 0 && t.Ledger != previous.Ledger, flagNewLedger) |
		flagIf(t.RESP3, flagRESP3) |
		flagIf(t.Blocked, flagBlocked) |
		flagIf(len(t.Earlier) > 0, flagEarlier) |
		flagIf(t.MessageID != 0, flagPublishes)
	b = binary.AppendUvarint(b, uint64(t.Command-previous.Command))
	b = binary.AppendUvarint(b, flags)
	if flags&flagNewLedger != 0 {
		b = binary.LittleEndian.AppendUint64(b, t.Ledger)
	}
	if flags&flagTraced != 0 {
		b = binary.AppendUvarint(binary.AppendUvarint(b, t.Stream), t.Seq)
	}
	if flags&flagEarlier != 0 {
		b = varint.AppendBytes(b, t.Earlier)
	}
	if flags&flagPublishes != 0 {
		b = binary.LittleEndian.AppendUint64(b, t.MessageID)
		b = binary.AppendUvarint(b, uint64(len(t.Messages)))
		for _, m := range t.Messages {
			b = binary.AppendUvarint(b, flagIf(m.Shard, 1))
			b = varint.AppendBytes(varint.AppendBytes(b, m.Channel), m.Text)
		}
	}
	return b
}

func flagIf(set bool, flag uint64) uint64 {
	if set {
		return flag
	}
	return 0
}

// Decode replaces x with the extension in b, and reuses the memory of x.Tags. The tags alias b.
func (x *Extension) Decode(b []byte) error {
	clear(x.Tags)
	x.Tags, x.EndedLedger = x.Tags[:0], 0
	fields := varint.Decoder{Rest: b}
	for fields.More() {
		kind := fields.Uvarint()
		d := varint.Decoder{Rest: fields.Bytes()}
		switch kind {
		case fieldLedgerEnd:
			x.EndedLedger = d.Uint64()
		case fieldReads:
			index := d.Uvarint()
			if index >= uint64(len(x.Tags)) {
				return ErrMalformed
			}
			x.Tags[index].Reads = d.Rest
		case fieldTags:
			for t := (Tag{}); d.More(); {
				t = decodeTag(&d, &t)
				x.Tags = append(x.Tags, t)
			}
		}
		if d.Failed {
			return ErrMalformed
		}
	}
	if fields.Failed {
		return ErrMalformed
	}
	return nil
}

// maxCommandGap exceeds the number of commands in any entry.
const maxCommandGap = 1 << 30

func decodeTag(d *varint.Decoder, previous *Tag) Tag {
	gap, flags := d.Uvarint(), d.Uvarint()
	t := Tag{
		Command: previous.Command + int(min(gap, maxCommandGap)),
		RESP3:   flags&flagRESP3 != 0,
		Blocked: flags&flagBlocked != 0,
		Form:    uint8(flags >> formShift),
	}
	if flags&flagTraced != 0 {
		t.Ledger = previous.Ledger
		if flags&flagNewLedger != 0 {
			t.Ledger = d.Uint64()
		}
		t.Stream, t.Seq = d.Uvarint(), d.Uvarint()
	}
	if flags&flagEarlier != 0 {
		t.Earlier = d.Bytes()
	}
	if flags&flagPublishes != 0 {
		t.MessageID = d.Uint64()
		for n := d.Uvarint(); n > 0 && !d.Failed; n-- {
			t.Messages = append(t.Messages, Message{Shard: d.Uvarint() != 0, Channel: d.Bytes(), Text: d.Bytes()})
		}
	}
	return t
}
