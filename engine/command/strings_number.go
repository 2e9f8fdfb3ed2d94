package command

import (
	"math"
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

// Errors for an increment whose result cannot be represented.
const (
	errIncrOverflow  = "ERR increment or decrement would overflow"
	errIncrNotFinite = "ERR increment would produce NaN or Infinity"
)

func incr(tx *keyspace.Tx, args [][]byte, w reply.Writer) { addInteger(tx, args[1], 1, w) }

func decr(tx *keyspace.Tx, args [][]byte, w reply.Writer) { addInteger(tx, args[1], -1, w) }

func incrBy(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if n, ok := intArg(w, args[2]); ok {
		addInteger(tx, args[1], n, w)
	}
}

func decrBy(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	n, ok := intArg(w, args[2])
	if !ok {
		return
	}
	if n == math.MinInt64 {
		w.Error("ERR decrement would overflow")
		return
	}
	addInteger(tx, args[1], -n, w)
}

// addInteger adds by to the integer at key and replies with the result. A missing key counts as 0. The key keeps its
// TTL.
func addInteger(tx *keyspace.Tx, key []byte, by int64, w reply.Writer) {
	e, found, ok := lookupShortString(tx, key, w)
	if !ok {
		return
	}
	var n int64
	if found {
		if n, ok = intArg(w, e.Value); !ok {
			return
		}
	}
	if n, ok = value.AddInts(n, by); !ok {
		w.Error(errIncrOverflow)
		return
	}
	var digits [value.MaxIntDigits]byte
	tx.Put(tx.DB(), key, keyspace.Entry{
		Kind: value.String, Value: strconv.AppendInt(digits[:0], n, 10), Expire: e.Expire,
	})
	w.Int(n)
}

// incrByFloat implements INCRBYFLOAT in x87 80-bit arithmetic, like Redis. The key keeps its TTL.
func incrByFloat(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	e, found, ok := lookupShortString(tx, args[1], w)
	if !ok {
		return
	}
	text := e.Value
	if !found {
		text = []byte("0")
	}
	n, ok := value.ParseLongDouble(text)
	if !ok {
		w.Error(reply.NotFloat)
		return
	}
	by, ok := value.ParseLongDouble(args[2])
	if !ok {
		w.Error(reply.NotFloat)
		return
	}
	sum, ok := n.Add(by)
	if !ok {
		w.Error(errIncrNotFinite)
		return
	}
	text = sum.AppendHuman(nil)
	tx.Put(tx.DB(), args[1], keyspace.Entry{Kind: value.String, Enc: value.NotInt, Value: text, Expire: e.Expire})
	w.Bulk(text)
}
