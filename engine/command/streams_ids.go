package command

import (
	"bytes"
	"math"
	"slices"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

// maxIDText is the length at which an argument is rejected as an ID, regardless of its contents.
const maxIDText = 128

const errInvalidID = "ERR Invalid stream ID specified as stream command argument"

// parseID parses an entry ID of the form ms-seq, ms-* or ms. In the last form, the sequence number is seq. auto is set
// for ms-*.
func parseID(text []byte, seq uint64) (id value.EntryID, auto, ok bool) {
	if len(text) >= maxIDText {
		return id, false, false
	}
	text, _, _ = bytes.Cut(text, []byte{0}) // Redis treats the ID as a C string
	ms, number, both := bytes.Cut(text, []byte("-"))
	if id.Ms, ok = parseUnsigned(ms); !ok {
		return id, false, false
	}
	id.Seq = seq
	if both && string(number) == "*" {
		return value.EntryID{Ms: id.Ms}, true, true
	}
	if both {
		id.Seq, ok = parseUnsigned(number)
	}
	return id, false, ok
}

// parseUnsigned parses one half of an ID like Redis: a canonical non-negative integer, or any other text that C's
// strtoull consumes completely.
func parseUnsigned(text []byte) (n uint64, ok bool) {
	if n, ok := value.ParseInt(text); ok {
		return uint64(n), n >= 0
	}
	text = bytes.TrimLeft(text, " \t\n\v\f\r")
	negative := false
	if len(text) > 0 && (text[0] == '-' || text[0] == '+') {
		negative, text = text[0] == '-', text[1:]
	}
	for _, c := range text {
		d := uint64(c - '0')
		if c < '0' || c > '9' || n > (math.MaxUint64-d)/10 {
			return 0, false
		}
		n = 10*n + d
	}
	if negative {
		n = -n
	}
	return n, len(text) > 0
}

// idArg parses an explicit entry ID; the sequence number defaults to 0. On failure it writes the error and returns
// false.
func idArg(w reply.Writer, arg []byte) (value.EntryID, bool) {
	id, auto, ok := parseID(arg, 0)
	if !ok || auto {
		w.Error(errInvalidID)
		return id, false
	}
	return id, true
}

// idArgs applies idArg to each argument.
func idArgs(w reply.Writer, args [][]byte) (ids []value.EntryID, ok bool) {
	ids = slices.Grow(ids, len(args))
	for _, arg := range args {
		id, ok := idArg(w, arg)
		if !ok {
			return nil, false
		}
		ids = append(ids, id)
	}
	return ids, true
}

// idBoundArg parses one end of an ID range: an ID, - or + for the lowest or highest ID, or an ID after "(", for which
// open is set. seq is the default sequence number. On failure idBoundArg writes the error and returns false.
func idBoundArg(w reply.Writer, arg []byte, seq uint64) (id value.EntryID, open, ok bool) {
	if open = len(arg) > 1 && arg[0] == '('; open {
		arg = arg[1:]
	}
	text, _, _ := bytes.Cut(arg, []byte{0})
	switch {
	case string(text) == "-" && !open:
		return id, false, true
	case string(text) == "+" && !open:
		return value.LastEntryID, false, true
	}
	id, auto, ok := parseID(arg, seq)
	if !ok || auto {
		w.Error(errInvalidID)
		return id, open, false
	}
	return id, open, true
}
