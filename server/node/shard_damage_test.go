package node

import (
	"fmt"
	"io"
	"testing"

	"github.com/larder-db/larder/engine/store"
)

// Expiry and eviction may still be reading when a repair replaces the store.
func TestReadErrorsThatEndTheProcess(t *testing.T) {
	for cause, want := range map[error]bool{store.ErrCorrupt: false, store.ErrReplacing: false, io.ErrUnexpectedEOF: true} {
		ended := false
		n := &Node{Fatal: func(error) { ended = true }}
		if n.FailUnlessDamaged(fmt.Errorf("read: %w", cause)); ended != want {
			t.Errorf("%v ends the process: %t, want %t", cause, ended, want)
		}
	}
}
