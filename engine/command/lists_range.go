package command

import (
	"bytes"
	"iter"

	"github.com/larder-db/larder/engine/internal/scratch"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value/collection"
)

// elementRange converts an inclusive index range, in which negative indexes count from the end, to the range [from, to)
// of a list of n elements. from == to if the range is empty.
func elementRange(first, last int64, n int) (from, to int) {
	if first < 0 {
		first = max(first+int64(n), 0)
	}
	if last < 0 {
		last += int64(n) // if still negative, the range is empty
	}
	last = min(last, int64(n-1))
	if first > last {
		return 0, 0
	}
	return int(first), int(last + 1)
}

// listIndex resolves an index, which counts from the end if negative, in a list of n elements. ok is false if it is out
// of range.
func listIndex(i int64, n int) (at int, ok bool) {
	if i < 0 {
		i += int64(n)
	}
	if i < 0 || i >= int64(n) {
		return 0, false
	}
	return int(i), true
}

// intPairArgs parses the first two arguments as integers. On failure it writes the error and returns false.
func intPairArgs(w reply.Writer, args [][]byte) (first, last int64, ok bool) {
	if first, ok = intArg(w, args[0]); !ok {
		return 0, 0, false
	}
	last, ok = intArg(w, args[1])
	return first, last, ok
}

func lIndex(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	l, ok := openList(tx, args[1], w)
	if !ok {
		return
	}
	if l.Len() == 0 { // as in Redis, a missing key is handled before the index is parsed
		w.Null()
		return
	}
	i, ok := intArg(w, args[2])
	if !ok {
		return
	}
	if at, ok := listIndex(i, l.Len()); ok {
		w.Bulk(l.At(at))
	} else {
		w.Null()
	}
}

func lSet(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	l, ok := openList(tx, args[1], w)
	if !ok {
		return
	}
	if l.Len() == 0 {
		w.Error(reply.NoSuchKey)
		return
	}
	i, ok := intArg(w, args[2])
	if !ok {
		return
	}
	at, ok := listIndex(i, l.Len())
	if !ok {
		w.Error(reply.OutOfRange)
		return
	}
	l.Set(at, args[3])
	w.Simple(reply.OK)
}

func lInsert(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	after := isWord(args[2], "AFTER")
	if !after && !isWord(args[2], "BEFORE") {
		w.Error(reply.Syntax)
		return
	}
	l, ok := openList(tx, args[1], w)
	if !ok {
		return
	}
	if l.Len() == 0 {
		w.Int(0)
		return
	}
	at := findElement(l, args[3])
	if at < 0 {
		w.Int(-1)
		return
	}
	if after {
		at++
	}
	l.Insert(at, args[4])
	w.Int(int64(l.Len()))
}

// findElement returns the index of the first element equal to v, or -1.
func findElement(l *collection.List, v []byte) int {
	for i, e := range l.From(0) {
		if bytes.Equal(e, v) {
			return i
		}
	}
	return -1
}

func lRange(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	first, last, ok := intPairArgs(w, args[2:])
	if !ok {
		return
	}
	l, ok := openList(tx, args[1], w)
	if !ok {
		return
	}
	from, to := elementRange(first, last, l.Len())
	w.Array(to - from)
	if from == to {
		return
	}
	l.WillIterate(to - from)
	for i, v := range l.From(from) {
		w.Bulk(v)
		if i+1 == to {
			break
		}
	}
}

func lTrim(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	first, last, ok := intPairArgs(w, args[2:])
	if !ok {
		return
	}
	l, ok := openList(tx, args[1], w)
	if !ok {
		return
	}
	from, to := elementRange(first, last, l.Len())
	tx.CountChanges(l.Len() - (to - from))
	switch n := l.Len(); {
	case to-from < n:
		l.Keep(from, to)
	case n > 0: // Redis counts a no-op LTRIM as a modification
		tx.Touched(tx.DB(), args[1])
	}
	w.Simple(reply.OK)
}

func lRem(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	limit, ok := intArg(w, args[2])
	if !ok {
		return
	}
	l, ok := openList(tx, args[1], w)
	if !ok {
		return
	}
	if l.Len() == 0 {
		w.Int(0)
		return
	}
	var removed int64
	if limit >= 0 {
		removed = removeFirst(tx, l, args[3], limit)
	} else {
		removed = removeLast(tx, l, args[3], -limit) // math.MinInt64 negates to itself, which means no limit
	}
	tx.CountChanges(int(removed))
	w.Int(removed)
}

// elementRun is the index range [from, to).
type elementRun struct{ from, to int }

// removeFirst removes the first limit elements equal to v, or all of them if limit is 0, and returns the number
// removed.
func removeFirst(tx *keyspace.Tx, l *collection.List, v []byte, limit int64) int64 {
	runs, n := findRuns(tx, l.From(0), v, limit)
	if sweepRuns(l, &runs, v) {
		return n
	}
	for k := runs.Len() - 1; k >= 0; k-- { // back to front, so that earlier indexes stay valid
		r := runs.At(k)
		l.RemoveRange(r.from, r.to)
	}
	return n
}

// removeLast removes the last limit elements equal to v, or all of them if limit is negative, and returns the number
// removed.
func removeLast(tx *keyspace.Tx, l *collection.List, v []byte, limit int64) int64 {
	runs, n := findRuns(tx, l.Backward(l.Len()-1), v, limit)
	if sweepRuns(l, &runs, v) {
		return n
	}
	for r := range runs.All() {
		l.RemoveRange(r.from, r.to)
	}
	return n
}

// sweepRuns removes the result of findRuns in one pass, or returns false if that is not worthwhile.
func sweepRuns(l *collection.List, runs *scratch.Array[elementRun], v []byte) bool {
	if runs.Len() < 2 {
		return false
	}
	a, b := runs.At(0), runs.At(runs.Len()-1)
	return l.Sweep(min(a.from, b.from), max(a.to, b.to), runs.Len(), func(e []byte) bool { return bytes.Equal(e, v) })
}

// findRuns finds the first limit elements equal to v, or all of them if limit <= 0. It returns their indexes as runs,
// in iteration order, and their number.
func findRuns(tx *keyspace.Tx, elements iter.Seq2[int, []byte], v []byte, limit int64) (runs scratch.Array[elementRun], n int64) {
	runs = scratch.NewArray[elementRun](tx.Scratch())
	var last elementRun
	for i, e := range elements {
		if !bytes.Equal(e, v) {
			continue
		}
		if n > 0 && (i == last.to || i+1 == last.from) {
			last = elementRun{min(last.from, i), max(last.to, i+1)}
		} else {
			if n > 0 {
				runs.Add(last)
			}
			last = elementRun{i, i + 1}
		}
		n++
		if n == limit {
			break
		}
	}
	if n > 0 {
		runs.Add(last)
	}
	return runs, n
}
