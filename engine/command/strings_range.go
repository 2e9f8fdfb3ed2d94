package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// checkStringLength reports whether writing part at offset keeps a string within MaxString. Otherwise it writes the
// error.
func checkStringLength(w reply.Writer, offset int64, part []byte) bool {
	end, ok := value.AddInts(offset, int64(len(part)))
	if !ok || end > MaxString {
		w.Error("ERR string exceeds maximum allowed size (proto-max-bulk-len)")
		return false
	}
	return true
}

// clampRange resolves an inclusive range, in which negative indexes count from the end, and clamps it to n elements. ok
// is false if the result is empty.
func clampRange(first, last, n int64) (_, _ int64, ok bool) {
	if first < 0 {
		first = max(first+n, 0)
	}
	if last < 0 {
		last = max(last+n, 0)
	}
	last = min(last, n-1)
	return first, last, first <= last
}

// isInvertedRange reports whether both indexes are negative and first is after last. Such a range is empty, but
// clampRange would turn it into the first element if it lay before the start.
func isInvertedRange(first, last int64) bool { return first < 0 && last < 0 && first > last }

func strLen(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	e, size, found := tx.GetSize(tx.DB(), args[1])
	switch {
	case found && e.Kind != value.String:
		w.Error(reply.WrongType)
	case e.Long():
		w.Int(int64(tx.LongString(tx.DB(), args[1]).Len()))
	default:
		w.Int(int64(size))
	}
}

func getRange(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	first, ok := intArg(w, args[2])
	if !ok {
		return
	}
	last, ok := intArg(w, args[3])
	if !ok {
		return
	}
	t, ok := lookupStringView(tx, args[1], w)
	if !ok {
		return
	}
	if isInvertedRange(first, last) {
		w.BulkString("")
		return
	}
	first, last, ok = clampRange(first, last, int64(t.size()))
	if !ok {
		w.BulkString("")
		return
	}
	if t.long != nil && last-first >= collection.LargeString && canStream(w) {
		replyPieces(tx, t.long, int(first), int(last+1), w)
		return
	}
	w.Bulk(t.part(int(first), int(last+1)))
}

func setRange(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	offset, ok := intArg(w, args[2])
	if !ok {
		return
	}
	if offset < 0 {
		w.Error("ERR offset is out of range")
		return
	}
	t, ok := lookupStringView(tx, args[1], w)
	if !ok {
		return
	}
	if len(args[3]) == 0 {
		w.Int(int64(t.size()))
		return
	}
	if !checkStringLength(w, offset, args[3]) {
		return
	}
	t.write(int(offset), args[3])
	w.Int(int64(t.size()))
}

func appendString(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	t, ok := lookupStringView(tx, args[1], w)
	if !ok {
		return
	}
	if !t.found {
		tx.Put(tx.DB(), args[1], keyspace.Entry{Kind: value.String, Value: args[2]})
		w.Int(int64(len(args[2])))
		return
	}
	if !checkStringLength(w, int64(t.size()), args[2]) {
		return
	}
	if t.write(t.size(), args[2]); len(args[2]) == 0 {
		tx.Touched(tx.DB(), args[1]) // appending nothing still counts as a modification
	}
	w.Int(int64(t.size()))
}
