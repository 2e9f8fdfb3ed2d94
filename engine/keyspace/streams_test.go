package keyspace

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/value"
)

// Once a stream has existed, checkpoints use a version that older releases reject.
func TestStateVersionWithStreams(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	version := func(want byte) {
		t.Helper()
		h.checkpoint()
		if m, _ := h.store.Meta(); m.State[0] != want {
			t.Errorf("the state has version %d, want %d", m.State[0], want)
		}
	}
	version(stateWithFirstDatabases)
	fields := [][]byte{[]byte("name"), []byte("value")}
	h.write(func(tx *Tx) {
		for i := range uint64(500) {
			tx.Stream(0, []byte("s")).Append(value.EntryID{Ms: i + 1}, fields)
		}
	})
	version(stateWithoutFields)
	h.reopen()
	h.write(func(tx *Tx) {
		s := tx.Stream(0, []byte("s"))
		if last, _ := s.Last(); s.Len() != 500 || last.Ms != 500 {
			t.Errorf("%d entries with the last ID %v, want 500 and 500-0", s.Len(), last)
		}
		tx.Delete(0, []byte("s"))
	})
	version(stateWithoutFields)
}
