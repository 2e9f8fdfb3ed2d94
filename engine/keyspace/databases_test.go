package keyspace

import (
	"bytes"
	"testing"
)

// The encoded state includes the higher databases only once one of them has been used, and keeps the old version until then. Namespace
// numbers survive a reload, because replicas that apply the same entries must agree on them.
func TestStateOfDatabases(t *testing.T) {
	k := newTestSpace(t)
	numbers := func(k *testSpace) (n [Databases]uint32) {
		for db, sp := range k.mu.dbs[:Databases] {
			n[db] = sp.Number
		}
		return n
	}
	for _, step := range []struct {
		name    string
		do      func(tx *Tx)
		version byte
	}{
		{"none", func(*Tx) {}, stateWithFirstDatabases},
		{"low databases", func(tx *Tx) { tx.Flush(3); tx.Swap(1, 2) }, stateWithFirstDatabases},
		{"high databases", func(tx *Tx) { tx.Swap(2, 40); tx.Swap(50, 51) }, stateWithoutLibraries},
	} {
		k.Lock()
		var tx Tx
		tx.Begin(k.Keyspace, Writing, 0, 1, 1)
		step.do(&tx)
		k.Unlock()
		b := k.encoded()
		if b[0] != step.version {
			t.Errorf("%s: version %d, want %d", step.name, b[0], step.version)
		}
		other := k.decoded(t, b)
		if numbers(other) != numbers(k) || !bytes.Equal(other.encoded(), b) {
			t.Errorf("%s: %v, want %v", step.name, numbers(other), numbers(k))
		}
	}
	b := k.encoded()
	b = append(b[:0:0], b...)
	at := bytes.IndexByte(b, 52) // the number of databases
	b[at] = 127                  // more than the state contains
	other := newTestSpace(t)
	other.front.Clear()
	if err := other.decodeState(b); err == nil {
		t.Error("decodeState accepted a truncated state")
	}
}
