package engine

import (
	"encoding/binary"
	"errors"
	"math/bits"

	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// Digest is a fingerprint of all that clients can see: keys with their databases, deadlines, values and notes, libraries, and the definitions of indexes and feeds. It does not
// depend on how collections are cut in storage, nor on the order of keys: it is the sum of their fingerprints, modulo 2^128.
func (e *Engine) Digest() (sum [16]byte, err error) {
	var high, low uint64
	add := func(b []byte) {
		h, carry := xxh3.Hash128(b), uint64(0)
		low, carry = bits.Add64(low, h.Lo, 0)
		high, _ = bits.Add64(high, h.Hi, carry)
	}
	var text []byte
	err = e.keys.Each(func(tx *keyspace.Tx, db int, key []byte, x keyspace.Entry) error {
		value := command.DigestKey(tx, db, key, x)
		text = binary.BigEndian.AppendUint32(text[:0], uint32(db))
		text = binary.BigEndian.AppendUint64(text, uint64(x.Expire))
		add(append(text, value[:]...))
		return nil
	})
	err = errors.Join(err, e.keys.EachNote(func(db int, key []byte, x keyspace.Entry) error {
		text = binary.BigEndian.AppendUint32(append(text[:0], "note "...), uint32(db))
		text = binary.BigEndian.AppendUint64(text, uint64(x.Expire))
		add(append(append(binary.BigEndian.AppendUint32(text, uint32(len(key))), key...), x.Value...))
		return nil
	}))
	for _, l := range e.keys.Libraries().All() {
		add(append(append(text[:0], "library "...), l.Source...))
	}
	for _, d := range e.keys.Indexes() {
		text = binary.BigEndian.AppendUint32(append(text[:0], "index "...), uint32(len(d.Name)))
		add(append(append(text, d.Name...), d.Spec...))
	}
	for _, d := range e.keys.Feeds().Definitions() {
		add(append(append(text[:0], "feed "...), d.Encode()...))
	}
	binary.BigEndian.PutUint64(sum[:], high)
	binary.BigEndian.PutUint64(sum[8:], low)
	return sum, err
}
