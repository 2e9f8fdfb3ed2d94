package transfer

import (
	"bytes"
	"slices"
	"strconv"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
	"github.com/larder-db/larder/engine/value/rdb"
)

// A large hash with per-field TTLs is sent in parts: first one field, and then batches of fields together with their
// expiry times, each batch in a transaction. No client therefore sees a field without its TTL. HSETEX would need no
// transactions, but Redis 7.4 lacks it. Sets with per-member TTLs are sent the same way.

// missingTTLSupport records that a server lacks TTLs for hash fields (added in Redis 7.4) or for set members (added in
// 8.12).
type missingTTLSupport struct{ fields, members bool }

// sendTimed sends a large hash or set with per-element TTLs in parts.
func (l *loader) sendTimed(it *rdb.Item, o rdb.Object) (err error) {
	var part []value.Field
	size, begun := 0, false
	for f := range o.Timed {
		if !begun {
			if l.payload, err = rdb.AppendDump(l.payload[:0], singletonOf(o.Kind, f)); err != nil {
				return err
			}
			if err := l.beginKey(it); err != nil || l.skipParts {
				return err
			}
			l.skipParts, begun = true, true // the file has no further parts of this key
			continue
		}
		part = append(part, value.Field{Name: bytes.Clone(f.Name), Value: bytes.Clone(f.Value), Deadline: f.Deadline})
		if size += len(f.Name) + len(f.Value); len(part) == maxPipelined || size >= maxAddBytes {
			if err := l.addTimed(it, o.Kind, part); err != nil {
				return partialKeyError(it, err)
			}
			part, size = part[:0], 0
		}
	}
	if len(part) > 0 {
		err = l.addTimed(it, o.Kind, part)
	}
	if err == nil {
		err = l.finishKey(it)
	}
	return partialKeyError(it, err)
}

// singletonOf returns a hash with the single field f, or a set with the single member f.
func singletonOf(kind value.Kind, f value.Field) rdb.Object {
	if f.Deadline == 0 {
		return rdb.Object{
			Kind: kind, Len: 1, Elements: slices.Values([][]byte{f.Name}),
			Fields: func(yield func(name, val []byte) bool) { yield(f.Name, f.Value) },
		}
	}
	return rdb.Object{Kind: kind, Len: 1, Timed: slices.Values([]value.Field{f}), FirstDeadline: f.Deadline}
}

// addTimed adds fields or members with their deadlines in one idempotent transaction. It reorders part.
func (l *loader) addTimed(it *rdb.Item, kind value.Kind, part []value.Field) error {
	set, end, word := [][]byte{[]byte("HSET"), it.Key}, "HPEXPIREAT", "FIELDS"
	if kind == value.Set {
		set[0], end, word = []byte("SADD"), "SPEXPIREAT", "MEMBERS"
	}
	for _, f := range part {
		if set = append(set, f.Name); kind == value.Hash {
			set = append(set, f.Value)
		}
	}
	all := [][][]byte{set}
	slices.SortFunc(part, func(a, b value.Field) int { return int(a.Deadline - b.Deadline) })
	for len(part) > 0 { // one command per distinct deadline
		at, n := part[0].Deadline, 1
		for n < len(part) && part[n].Deadline == at {
			n++
		}
		expire := [][]byte{[]byte(end), it.Key, strconv.AppendInt(nil, capDeadline(at), 10), []byte(word), strconv.AppendInt(nil, int64(n), 10)}
		for _, f := range part[:n] {
			expire = append(expire, f.Name)
		}
		if part = part[n:]; at != 0 {
			all = append(all, expire)
		}
	}
	return l.sink.AskAll(it.DB, it.Key, all, func(ServerError) bool { return false })
}

// capDeadline returns the nearest deadline of a field that commands accept. Their limit is in the year 4199, and Valkey has none.
func capDeadline(at int64) int64 { return min(at, collection.LastDeadline) }

// withCappedDeadline applies capDeadline to the two commands with which Valkey logs and replicates the TTLs of fields. args has at
// least four elements.
func withCappedDeadline(name string, args [][]byte) [][]byte {
	position := 0
	switch name {
	case "HPEXPIREAT":
		position = 2
	case "HSETEX":
		for i := 2; i+1 < len(args) && !bytes.EqualFold(args[i], []byte("FIELDS")); i++ {
			if bytes.EqualFold(args[i], []byte("PXAT")) {
				position = i + 1
			}
		}
	}
	if position == 0 {
		return args
	}
	if at, ok := value.ParseInt(args[position]); ok && capDeadline(at) != at {
		args = slices.Clone(args)
		args[position] = strconv.AppendInt(nil, capDeadline(at), 10)
	}
	return args
}
