package simulation

import (
	"errors"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// A server that cannot open one of its stores stops all its goroutines. Otherwise synctest panics.
func TestFailedStartLeaksNoGoroutines(t *testing.T) {
	for _, dir := range []string{"/meta", "/shard"} {
		t.Run(dir[1:], func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(1, 3, 1, t.TempDir())
				n := c.Members[0]
				tried := false
				n.disk.FS = errorfs.Wrap(n.disk.FS, errorfs.InjectorFunc(func(op errorfs.Op) error {
					if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && strings.Contains(op.Path, dir) {
						tried = true
						return syscall.ENOSPC
					}
					return nil
				}))
				p := &process{node: n, host: c.Net.Host(n.ip), disk: n.disk}
				if _, err := p.start(t.Context()); !errors.Is(err, syscall.ENOSPC) || !tried {
					t.Errorf("the start returns %v, want ENOSPC", err)
				}
			})
		})
	}
}
