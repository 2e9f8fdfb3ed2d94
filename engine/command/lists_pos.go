package command

import (
	"bytes"
	"math"

	"github.com/larder-db/larder/engine/internal/scratch"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value/collection"
)

// posOptions are the options of LPOS.
type posOptions struct {
	rank    int64 // the first match to return, counting from 1
	reverse bool  // search from the tail
	counted bool  // COUNT was given, so the reply is an array
	count   int64 // maximum number of matches; 0 means all
	maxLen  int64 // maximum number of elements to compare; 0 means all
}

// parsePosOptions parses the options of LPOS. If strict is set, it rejects a RANK that cannot be negated. On failure it
// writes the error and returns false.
func parsePosOptions(w reply.Writer, args [][]byte, strict bool) (o posOptions, ok bool) {
	o.rank, o.count = 1, 1
	for ; len(args) > 0; args = args[2:] {
		switch {
		case len(args) >= 2 && isWord(args[0], "RANK"):
			o.rank, ok = intArg(w, args[1])
			if ok && strict && o.rank == math.MinInt64 {
				w.Error("ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807")
				return o, false
			}
			if ok && o.rank == 0 {
				w.Error("ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... " +
					"or use negative to start from the end of the list")
				ok = false
			}
		case len(args) >= 2 && isWord(args[0], "COUNT"):
			o.counted = true
			o.count, ok = atLeastArg(w, args[1], 0, "ERR COUNT can't be negative")
		case len(args) >= 2 && isWord(args[0], "MAXLEN"):
			o.maxLen, ok = atLeastArg(w, args[1], 0, "ERR MAXLEN can't be negative")
		default:
			w.Error(reply.Syntax)
			ok = false
		}
		if !ok {
			return o, false
		}
	}
	if o.reverse = o.rank < 0; o.reverse {
		o.rank = max(-o.rank, 1) // math.MinInt64 negates to itself; below levelStrictArguments it finds the last match
	}
	return o, true
}

func lPos(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	o, ok := parsePosOptions(w, args[3:], tx.Level() >= levelStrictArguments)
	if !ok {
		return
	}
	l, ok := openList(tx, args[1], w)
	if !ok {
		return
	}
	indexes := scratch.NewArray[int](tx.Scratch())
	if l.Len() > 0 {
		o.find(l, args[2], &indexes)
	}
	switch {
	case o.counted:
		w.Array(indexes.Len())
		for i := range indexes.All() {
			w.Int(int64(i))
		}
	case indexes.Len() == 0:
		w.Null()
	default:
		w.Int(int64(indexes.At(0)))
	}
}

// find appends to indexes the positions of the matches of v that the options select, in search order. The list must not
// be empty.
func (o *posOptions) find(l *collection.List, v []byte, indexes *scratch.Array[int]) {
	elements := l.From(0)
	if o.reverse {
		elements = l.Backward(l.Len() - 1)
	}
	skip, budget := o.rank-1, o.maxLen
	for i, e := range elements {
		if bytes.Equal(e, v) {
			if skip > 0 {
				skip--
			} else if indexes.Add(i); int64(indexes.Len()) == o.count {
				break
			}
		}
		if budget--; budget == 0 {
			break
		}
	}
}
