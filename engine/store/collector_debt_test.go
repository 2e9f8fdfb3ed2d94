package store

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// A collector that falls behind reports its lag, and excludes commits only at the maximum.
func TestLaggingCollectorAdmitsCheckpoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys, size = 2000, 1000
		nextPass := make(chan struct{})
		o := smallOptions(errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpMkdirAll && strings.HasSuffix(op.Path, collectFolder) {
				<-nextPass
			}
			return nil
		})))
		o.TableSize = 1 << 20
		s := openWith(t, o)
		defer closeStore(t, s)
		setNoise(t, s, 1, keys, size, nil)
		index := uint64(1)
		for _, c := range []struct {
			checkpoints    int
			minLag, maxLag float64
			locked         bool
		}{{1, 0, 0, false}, {2, 1, 2, false}, {3, MaxCollectionLag, 5, true}} {
			for range c.checkpoints {
				index++
				setNoise(t, s, index, keys, size, everySecond)
				synctest.Wait()
			}
			if lag, growing := s.CollectionLag(); growing != (lag > 0) {
				t.Errorf("the lag is %.2f after the checkpoints, but growing is %t", lag, growing)
			}
			nextPass <- struct{}{}
			synctest.Wait()
			lag, growing := s.CollectionLag()
			if growing {
				t.Error("the lag grows right after a pass")
			}
			if locked := len(s.commitLock) > 0; lag < c.minLag || lag > c.maxLag || locked != c.locked {
				t.Errorf("the lag is %.2f, and the next pass has the commit lock: %t; want %+v", lag, locked, c)
				break
			}
		}
		close(nextPass)
		synctest.Wait()
		if lag, _ := s.CollectionLag(); lag != 0 {
			t.Errorf("the lag of an idle collector is %.2f, want 0", lag)
		}
	})
}
