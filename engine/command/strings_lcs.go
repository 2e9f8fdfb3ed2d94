package command

import (
	"fmt"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

// lcsOptions are the options of LCS.
type lcsOptions struct {
	ranges      bool  // IDX
	length      bool  // LEN
	withLengths bool  // WITHMATCHLEN
	minMatchLen int64 // MINMATCHLEN
}

// costPerLCSCell is the script cost of computing one cell of the LCS table.
const costPerLCSCell = 5

func lcs(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	a, aFound := tx.Get(tx.DB(), args[1])
	b, bFound := tx.Get(tx.DB(), args[2])
	if aFound && a.Kind != value.String || bFound && b.Kind != value.String {
		w.Error("ERR The specified keys must contain string values")
		return
	}
	o, ok := parseLCSOptions(args[3:], w)
	if !ok {
		return
	}
	if o.ranges && o.length {
		w.Error("ERR If you want both the length and indexes, please just use IDX.")
		return
	}
	if tx.Mode() == keyspace.Reading && (a.Long() || b.Long() || (len(a.Value)+1)*(len(b.Value)+1) > maxLoopLCSCells) {
		tx.GiveUp()
		return
	}
	if !loadLCSInputs(tx, args[1], args[2], &a, &b, w) {
		return
	}
	tx.Strive(len(a.Value) * len(b.Value) * costPerLCSCell)
	tx.Compute(len(a.Value)*len(b.Value), func() {
		switch {
		case o.length:
			w.Int(int64(value.LCSLength(a.Value, b.Value)))
		case o.ranges:
			replyMatches(value.FindLCS(a.Value, b.Value), o, w)
		default:
			w.Bulk(value.FindLCS(a.Value, b.Value).Sequence())
		}
	})
}

// maxLCSString limits each string of LCS, in bytes, unless the other one is empty.
const maxLCSString = 16 << 20

// maxLoopLCSCells is the size of the largest table that LCS fills on an event loop.
const maxLoopLCSCells = 16 << 10

// loadLCSInputs reads the whole strings at keyA and keyB into a.Value and b.Value. If they are too long, it writes the
// error and returns false.
func loadLCSInputs(tx *keyspace.Tx, keyA, keyB []byte, a, b *keyspace.Entry, w reply.Writer) bool {
	length := func(key []byte, e *keyspace.Entry) int64 {
		if e.Long() && !mustLoadWhole(tx) {
			return int64(tx.LongString(tx.DB(), key).Len())
		}
		e.Value = tx.Whole(tx.DB(), key, *e)
		return int64(len(e.Value))
	}
	n, m := length(keyA, a), length(keyB, b)
	switch {
	case (n+1)*(m+1)*4 > MaxString: // Redis's limit, for a table of four bytes per cell; here it bounds the time
		w.Error("ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len")
		return false
	case mustLoadWhole(tx):
	case n == 0 || m == 0:
		a.Value, b.Value = nil, nil
	case max(n, m) > maxLCSString:
		w.Error(fmt.Sprintf("ERR LCS takes strings of up to %d MB", maxLCSString>>20))
		return false
	default:
		a.Value, b.Value = tx.Whole(tx.DB(), keyA, *a), tx.Whole(tx.DB(), keyB, *b)
	}
	return true
}

// parseLCSOptions parses the arguments after the keys. On failure it writes the error and returns false.
func parseLCSOptions(args [][]byte, w reply.Writer) (o lcsOptions, ok bool) {
	for ; len(args) > 0; args = args[1:] {
		switch arg := args[0]; {
		case isWord(arg, "IDX"):
			o.ranges = true
		case isWord(arg, "LEN"):
			o.length = true
		case isWord(arg, "WITHMATCHLEN"):
			o.withLengths = true
		case isWord(arg, "MINMATCHLEN") && len(args) > 1:
			if o.minMatchLen, ok = intArg(w, args[1]); !ok {
				return o, false
			}
			args = args[1:]
		default:
			w.Error(reply.Syntax)
			return o, false
		}
	}
	return o, true
}

// replyMatches writes the reply of LCS IDX: the matching ranges, last one first, and the length of the subsequence.
func replyMatches(l *value.LCS, o lcsOptions, w reply.Writer) {
	var matches []value.Match
	l.Matches(func(m value.Match) {
		if int64(m.Len) >= o.minMatchLen {
			matches = append(matches, m)
		}
	})
	w.Map(2)
	w.BulkString("matches")
	w.Array(len(matches))
	for _, m := range matches {
		if o.withLengths {
			w.Array(3)
		} else {
			w.Array(2)
		}
		replyRange(m.A, m.Len, w)
		replyRange(m.B, m.Len, w)
		if o.withLengths {
			w.Int(int64(m.Len))
		}
	}
	w.BulkString("len")
	w.Int(int64(l.Length()))
}

// replyRange writes the first and last offset of a match.
func replyRange(from, length int, w reply.Writer) {
	w.Array(2)
	w.Int(int64(from))
	w.Int(int64(from + length - 1))
}
