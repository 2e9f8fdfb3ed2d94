package keyspace

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/value"
)

// TestStateSaysThatThereAreStreams: as soon as there has been one, a checkpoint is of a version that older releases refuse.
func TestStateSaysThatThereAreStreams(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	version := func(want byte) {
		t.Helper()
		h.checkpoint()
		if m, _ := h.store.Meta(); m.State[0] != want {
			t.Errorf("the state is of version %d, want %d", m.State[0], want)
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
			t.Errorf("%d entries, the last is %v", s.Len(), last)
		}
		tx.Delete(0, []byte("s"))
	})
	version(stateWithoutFields)
}
