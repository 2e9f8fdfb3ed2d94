package value

import (
	"cmp"
	"math"
	"strconv"
)

// EntryID identifies a stream entry by a timestamp in Unix milliseconds and a sequence number within that millisecond.
type EntryID struct{ Ms, Seq uint64 }

// LastEntryID is the greatest possible ID.
var LastEntryID = EntryID{math.MaxUint64, math.MaxUint64}

// Compare returns -1, 0 or +1 as a is less than, equal to or greater than b.
func (a EntryID) Compare(b EntryID) int {
	if a.Ms != b.Ms {
		return cmp.Compare(a.Ms, b.Ms)
	}
	return cmp.Compare(a.Seq, b.Seq)
}

// Next returns the ID after a, or false if a is the greatest possible ID.
func (a EntryID) Next() (EntryID, bool) {
	switch {
	case a.Seq < math.MaxUint64:
		return EntryID{a.Ms, a.Seq + 1}, true
	case a.Ms < math.MaxUint64:
		return EntryID{a.Ms + 1, 0}, true
	}
	return a, false
}

// Previous returns the ID before a, or false if a is 0-0.
func (a EntryID) Previous() (EntryID, bool) {
	switch {
	case a.Seq > 0:
		return EntryID{a.Ms, a.Seq - 1}, true
	case a.Ms > 0:
		return EntryID{a.Ms - 1, math.MaxUint64}, true
	}
	return a, false
}

// MaxEntryIDText is the maximum length of a formatted ID.
const MaxEntryIDText = 2*20 + 1

// AppendText appends the ID to b in the form "ms-seq".
func (a EntryID) AppendText(b []byte) []byte {
	b = append(strconv.AppendUint(b, a.Ms, 10), '-')
	return strconv.AppendUint(b, a.Seq, 10)
}

func (a EntryID) String() string { return string(a.AppendText(nil)) }
