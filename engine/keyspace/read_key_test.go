package keyspace

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// The redo of an undo is a long entry. A search that reads a document waits for its end, or gives up at its timeout.
func TestCopyKeyMayGiveUpDuringALongEntry(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.set("doc", "v", 0)
	copyKey := func(wait Waiter) (found bool, err error) {
		_, err = h.CopyKey([]byte("doc"), 0, false, wait, func(tx *Tx) { _, found = tx.Get(IndexedDB, []byte("doc")) })
		return found, err
	}
	released, resume, ended := make(chan struct{}), make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		h.Lock()
		defer h.Unlock()
		h.LoadDuringRedo(func() {
			close(released)
			<-resume
		})
	}()
	<-released

	errTimeout := errors.New("timeout")
	if found, err := copyKey(func(<-chan struct{}) error { return errTimeout }); found || !errors.Is(err, errTimeout) {
		t.Errorf("the impatient read has returned %t and %v, want %v", found, err, errTimeout)
	}
	found, err := copyKey(func(ready <-chan struct{}) error {
		close(resume)
		<-ready
		return nil
	})
	if !found || err != nil {
		t.Errorf("the patient read has returned %t and %v, want the key", found, err)
	}
	<-ended
}
