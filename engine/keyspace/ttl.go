package keyspace

import (
	"encoding/binary"
	"fmt"

	"github.com/larder-db/larder/engine/front"
)

// A change of a TTL neither reads nor rewrites a value that is in a value file. A cold key gets a head in the front
// (front/head.go), and a resident one is marked as front.OnlyTTL. The checkpoint then replaces only the head of the stored
// record. If the key's table has been damaged in the meantime, it finds the value by the number of its file, which is the head's hint.
//
// Fills merge a head with the stored value. All other code that reads a cold key from the store must take the TTL from the
// head, if there is one.

// headsLevel is the feature level from which the store may have heads that differ from their records. It changes no result.
const headsLevel = 10

// stampsLevel is the feature level from which the store records when a TTL was changed, for eviction. It changes no result.
const stampsLevel = 11

// minSparedValue is the length of a resident value from which rewriting it costs more than looking up its pointer.
const minSparedValue = 1 << 10

var errValueMissing = fmt.Errorf("%w: a key whose TTL has changed is missing", ErrState)

// SetsTTLsAlone reports whether the latest log entry may change TTLs without loading values. It needs no lock.
func (ks *Keyspace) SetsTTLsAlone() bool { return ks.setsTTLsAlone.Load() }

// SetExpire sets the expiry time of a key in Unix milliseconds, or removes its TTL if at is 0. It reports whether the
// key exists.
func (tx *Tx) SetExpire(db int, key []byte, at int64) bool {
	tx.begin(db, key, modifies)
	if tx.setColdExpire(db, key, at) {
		return true
	}
	l, it, live := tx.find(db, key)
	if !live {
		return false
	}
	tx.Touched(db, key)
	if it.Expire == at {
		return true
	}
	tx.setEntryExpire(&l, at, tx.ks.SetsTTLsAlone() && len(it.Value) >= minSparedValue)
	return true
}

// setColdExpire is SetExpire for an unexpired key with a stub, and counts as an access. It returns false for other keys.
func (tx *Tx) setColdExpire(db int, key []byte, at int64) bool {
	if !tx.ks.SetsTTLsAlone() || !tx.usesStubs() {
		return false
	}
	l, s, ok := tx.stubOf(db, key)
	if !ok || tx.expired(&s) {
		return false
	}
	if s.file == 0 && !l.HasHead() { // a long value that an early release has stored in a table
		return false
	}
	tx.Touched(db, key)
	f, use := tx.ks.front, tx.ks.filledUse()
	if !tx.noTouch {
		use = tx.nextUse(&l, use)
		f.TouchCold(&l, use, tx.ks.usage.evictionRank())
	}
	if s.expire == at {
		return true
	}
	hint := binary.AppendUvarint(make([]byte, 0, binary.MaxVarintLen64), s.file)
	current := front.Item{Kind: s.kind, Enc: s.enc, Expire: s.expire, ColdSize: uint32(s.size), Value: hint}
	tx.setHeadExpire(&l, current, at, use)
	return true
}
