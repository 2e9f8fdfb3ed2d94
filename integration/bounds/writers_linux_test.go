package bounds

import (
	"encoding/base64"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
)

// TestBoundsHoldWithManyLightWriters has connections that each stay within their fair share write several times maxdisk.
func TestBoundsHoldWithManyLightWriters(t *testing.T) {
	long.Test(t, "writes a gigabyte")
	const (
		writers, writes = 1000, 250
		valueSize       = 4000
		maxDiskMB       = 300
		reserveMB       = 64
	)
	s := startServer(t, "unlimited", "--maxdisk", fmt.Sprint(maxDiskMB, "mb"), "--maxmemory-policy", "allkeys-lru")
	var writing sync.WaitGroup
	for i := range writers {
		c, source, value := s.connect(t), rand.NewChaCha8([32]byte{byte(i), byte(i >> 8)}), make([]byte, valueSize*3/4)
		writing.Go(func() {
			for j := range writes {
				_, _ = source.Read(value) // it never fails
				r, err := c.try([]string{"SET", fmt.Sprint(i, ":", j), base64.StdEncoding.EncodeToString(value)})
				if err != nil || r.err != "" {
					t.Errorf("write %d of connection %d failed: %v %s", j, i, err, r.err)
					return
				}
			}
		})
	}
	done := make(chan struct{})
	go func() {
		writing.Wait()
		close(done)
	}()
	peak := s.peakDiskMB(done)
	t.Logf("peak size of the data directory: %d MB", peak)
	if peak > maxDiskMB+reserveMB {
		t.Errorf("the data directory had %d MB, want at most %d", peak, maxDiskMB+reserveMB)
	}
	s.checkPeak(t)
}

// peakDiskMB samples the size of the data directory until done is closed, and returns its maximum.
func (s *server) peakDiskMB(done <-chan struct{}) int {
	var peak int64
	for samples := time.Tick(50 * time.Millisecond); ; {
		var size int64
		_ = filepath.WalkDir(s.Dir, func(_ string, entry fs.DirEntry, err error) error {
			if err != nil { // it has been deleted
				return nil
			}
			if info, err := entry.Info(); err == nil {
				size += info.Size()
			}
			return nil
		})
		peak = max(peak, size)
		select {
		case <-done:
			return int(peak >> 20)
		case <-samples:
		}
	}
}
