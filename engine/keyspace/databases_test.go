package keyspace

import (
	"bytes"
	"testing"
)

// TestStateOfDatabases: a state has the databases beyond the first ones as soon as one was used, and is as it always was before. Name
// spaces have the same numbers after a reload as without one, since those who apply the same entries must agree.
func TestStateOfDatabases(t *testing.T) {
	k := newTestSpace(t)
	numbers := func(k *testSpace) (n [Databases]uint32) {
		for db, sp := range k.mu.dbs[:Databases] {
			n[db] = sp.Number
		}
		return n
	}
	for _, step := range []struct {
		what    string
		do      func(tx *Tx)
		version byte
	}{
		{"none", func(*Tx) {}, stateWithFirstDatabases},
		{"a first one", func(tx *Tx) { tx.Flush(3); tx.Swap(1, 2) }, stateWithFirstDatabases},
		{"others", func(tx *Tx) { tx.Swap(2, 40); tx.Swap(50, 51) }, stateWithoutLibraries},
	} {
		k.Lock()
		var tx Tx
		tx.Begin(k.Keyspace, Writing, 0, 1, 1)
		step.do(&tx)
		k.Unlock()
		b := k.encoded()
		if b[0] != step.version {
			t.Errorf("%s: version %d, want %d", step.what, b[0], step.version)
		}
		other := k.decoded(t, b)
		if numbers(other) != numbers(k) || !bytes.Equal(other.encoded(), b) {
			t.Errorf("%s: %v, want %v", step.what, numbers(other), numbers(k))
		}
	}
	b := k.encoded()
	b = append(b[:0:0], b...)
	at := bytes.IndexByte(b, 52) // how many there are
	b[at] = 127                  // more than follow
	other := newTestSpace(t)
	other.front.Clear()
	if err := other.decodeState(b); err == nil {
		t.Error("a state that ends early is taken")
	}
}
