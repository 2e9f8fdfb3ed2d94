package calltag

import (
	"encoding/binary"
	"errors"
)

// Kinds of fields.
const (
	fieldTags      = 1
	fieldLedgerEnd = 2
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
		b = AppendBytes(b, t.Earlier)
	}
	if flags&flagPublishes != 0 {
		b = binary.LittleEndian.AppendUint64(b, t.MessageID)
		b = binary.AppendUvarint(b, uint64(len(t.Messages)))
		for _, m := range t.Messages {
			b = binary.AppendUvarint(b, flagIf(m.Shard, 1))
			b = AppendBytes(AppendBytes(b, m.Channel), m.Text)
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
	fields := Decoder{Rest: b}
	for fields.More() {
		kind := fields.Uvarint()
		d := Decoder{Rest: fields.Bytes()}
		switch kind {
		case fieldLedgerEnd:
			x.EndedLedger = d.uint64()
		case fieldTags:
			for t := (Tag{}); d.More(); {
				t = d.tag(&t)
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

func (d *Decoder) tag(previous *Tag) Tag {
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
			t.Ledger = d.uint64()
		}
		t.Stream, t.Seq = d.Uvarint(), d.Uvarint()
	}
	if flags&flagEarlier != 0 {
		t.Earlier = d.Bytes()
	}
	if flags&flagPublishes != 0 {
		t.MessageID = d.uint64()
		for n := d.Uvarint(); n > 0 && !d.Failed; n-- {
			t.Messages = append(t.Messages, Message{Shard: d.Uvarint() != 0, Channel: d.Bytes(), Text: d.Bytes()})
		}
	}
	return t
}

// AppendBytes appends the length of data, and then data.
func AppendBytes(b, data []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(len(data))), data...)
}

// Decoder reads numbers and bytes. After the first malformed one, it sets Failed and returns zero values.
type Decoder struct {
	Rest   []byte
	Failed bool
}

// More reports whether input remains.
func (d *Decoder) More() bool { return len(d.Rest) > 0 }

// Uvarint decodes a uvarint.
func (d *Decoder) Uvarint() uint64 {
	v, n := binary.Uvarint(d.Rest)
	if n <= 0 {
		*d = Decoder{Failed: true}
		return 0
	}
	d.Rest = d.Rest[n:]
	return v
}

// Bytes decodes the output of AppendBytes. The result aliases the input.
func (d *Decoder) Bytes() []byte { return d.take(d.Uvarint()) }

func (d *Decoder) uint64() uint64 {
	b := d.take(8)
	if d.Failed {
		return 0
	}
	return binary.LittleEndian.Uint64(b)
}

func (d *Decoder) take(n uint64) (b []byte) {
	if n > uint64(len(d.Rest)) {
		*d = Decoder{Failed: true}
		return nil
	}
	b, d.Rest = d.Rest[:n:n], d.Rest[n:]
	return b
}
