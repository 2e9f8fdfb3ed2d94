package node

import (
	"errors"
	"os"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// syncCounter is a file whose syncs return err.
type syncCounter struct {
	vfs.File
	syncs *int
	err   error
}

func (f syncCounter) SyncData() error {
	*f.syncs++
	return f.err
}

// No kernel syncs a pipe asynchronously. It stands for a sandbox or a file system that lacks this, such as gVisor.
func TestLogIsSyncedWithoutAsynchronousIO(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()
	for _, want := range []error{nil, errors.New("the disk has failed")} {
		syncs := 0
		f := asyncSyncFile{syncCounter{syncs: &syncs, err: want}, w.Fd(), new(atomic.Int64)}
		if err := f.SyncData(); err != want || syncs != 1 {
			t.Errorf("got the error %v after %d syncs, want %v after one", err, syncs, want)
		}
	}
}
