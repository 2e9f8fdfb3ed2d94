package transfer

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/document"
	"github.com/larder-db/larder/engine/value/rdb"
)

// wholeReader describes the command that reads a whole small value, for sources that reject DUMP.
type wholeReader struct {
	command string
	options [][]byte // arguments after the key
	// decodes the reply
	object func(r reply) (rdb.Object, error)
}

// wholeReaders holds the types whose values one command can read.
var wholeReaders = map[string]wholeReader{
	"string":    {"GET", nil, func(r reply) (rdb.Object, error) { return rdb.Object{Kind: value.String, String: r.text}, nil }},
	"list":      {"LRANGE", [][]byte{[]byte("0"), []byte("-1")}, func(r reply) (rdb.Object, error) { return listOf(texts(r.list)), nil }},
	"set":       {"SMEMBERS", nil, func(r reply) (rdb.Object, error) { return setOf(texts(r.list)), nil }},
	"hash":      {"HGETALL", nil, func(r reply) (rdb.Object, error) { return hashOf(fieldsOf(texts(r.list)), false), nil }},
	"ReJSON-RL": {"JSON.GET", nil, func(r reply) (rdb.Object, error) { return documentOf(r.text) }},
	"zset":      {"ZRANGE", [][]byte{[]byte("0"), []byte("-1"), []byte("WITHSCORES")}, func(r reply) (rdb.Object, error) { return zsetOf(texts(r.list)) }},
}

// toDump converts the command's reply to a DUMP payload. For the zero wholeReader, r is the reply to EXISTS, and an
// existing key is marked to be read in parts.
func (w wholeReader) toDump(r reply, expire int64) dumpedKey {
	if w.command == "" {
		return dumpedKey{inParts: r.n > 0}
	}
	o, err := w.object(r)
	if err == nil && !o.Kind.IsWhole() && o.Len == 0 {
		return dumpedKey{} // the key was deleted since TYPE
	}
	var payload []byte
	if err == nil {
		payload, err = rdb.AppendDump(nil, o)
	}
	return dumpedKey{payload, expire, err != nil}
}

// documentOf parses JSON text into a document.
func documentOf(text []byte) (rdb.Object, error) {
	tree, err := document.Parse(nil, text)
	return rdb.Object{Kind: value.JSON, String: tree}, err
}

func listOf(elements [][]byte) rdb.Object {
	return rdb.Object{Kind: value.List, Len: len(elements), Elements: slices.Values(elements)}
}

func setOf(members [][]byte) rdb.Object {
	return rdb.Object{Kind: value.Set, Len: len(members), Elements: slices.Values(members)}
}

// fieldsOf converts alternating names and values to fields.
func fieldsOf(list [][]byte) []value.Field {
	fields := make([]value.Field, len(list)/2)
	for i := range fields {
		fields[i] = value.Field{Name: list[2*i], Value: list[2*i+1]}
	}
	return fields
}

// hashOf returns a hash with the given fields. If timed is set, it includes their deadlines.
func hashOf(fields []value.Field, timed bool) rdb.Object {
	o := rdb.Object{Kind: value.Hash, Len: len(fields), Fields: func(yield func(name, val []byte) bool) {
		for _, f := range fields {
			if !yield(f.Name, f.Value) {
				return
			}
		}
	}}
	if timed {
		o.Timed = slices.Values(fields)
	}
	return o
}

// zsetOf returns a sorted set from alternating members and scores.
func zsetOf(list [][]byte) (rdb.Object, error) {
	scores := make([]float64, len(list)/2)
	for i := range scores {
		var err error
		if scores[i], err = strconv.ParseFloat(string(list[2*i+1]), 64); err != nil {
			return rdb.Object{}, fmt.Errorf("%w: %w", errBadReply, err)
		}
	}
	return rdb.Object{Kind: value.ZSet, Len: len(scores), Scores: func(yield func([]byte, float64) bool) {
		for i, score := range scores {
			if !yield(list[2*i], score) {
				return
			}
		}
	}}, nil
}
