package integration

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
)

func TestDiskSizeTracksVolumeResize(t *testing.T) {
	t.Parallel()
	disk := smallDisk(t, "64m")
	conn := connect(t, startLarderIn(t, filepath.Join(disk, "data")))
	for _, size := range []int{512 << 20, 32 << 20} {
		if err := syscall.Mount("larder-test", disk, "tmpfs", syscall.MS_REMOUNT, fmt.Sprint("size=", size)); err != nil {
			t.Fatal(err)
		}
		eventually(t, "INFO has the new size", func() bool {
			return strings.Contains(conn.do(t, "INFO", "persistence"), fmt.Sprintf("larder_disk_size:%d\r\n", size))
		})
	}
}

// Another file permanently takes the free space of a cache that has no maxdisk.
func TestCacheRecoversOnAShrunkenDisk(t *testing.T) {
	long.Test(t, "fills disks")
	for name, c := range map[string]struct {
		valueSize    int
		leave        int64
		loseHeadroom bool
	}{
		"tables":                   {200, 0, false},
		"value files":              {2000, 0, false},
		"tables, without headroom": {200, 10 << 20, true},
		"values, without headroom": {2000, 1 << 20, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const data = 30 << 20
			disk := smallDisk(t, "128m")
			dir := filepath.Join(disk, "data")
			s := startLarderIn(t, dir, "--maxmemory", "64mb", "--maxmemory-policy", "allkeys-lru", "--appendfsync", "no")
			conn := connect(t, s)
			setBatches(t, conn, c.valueSize, data/keysPerBatch/c.valueSize)
			conn.want(t, "+OK\r\n", "SAVE")
			time.Sleep(time.Second) // for the headroom to grow
			s.Terminate()
			if c.loseHeadroom {
				if err := os.RemoveAll(filepath.Join(dir, "reserve", "headroom")); err != nil {
					t.Fatal(err)
				}
			}
			occupyDisk(t, disk, c.leave)
			s.Start()
			conn = connect(t, s)

			// Writes wait before they are refused, so they must succeed for longer than that. They also need new space.
			// Without headroom, recovery takes about ten rounds of a failed compaction, an eviction and a checkpoint.
			accepted, reply := 0, ""
			for deadline := time.Now().Add(10 * time.Minute); accepted < 300; time.Sleep(50 * time.Millisecond) {
				if accepted++; time.Now().After(deadline) {
					t.Fatalf("writes still get %q, want OK", reply)
				}
				if r := conn.do(t, "SET", fmt.Sprint("new:", accepted), randomValue(20_000)); r != "+OK\r\n" {
					accepted, reply = 0, r
				}
			}
			conn.want(t, "+OK\r\n", "SAVE")
			var keys int
			if _, err := fmt.Sscanf(conn.do(t, "DBSIZE"), ":%d", &keys); err != nil || !c.loseHeadroom && keys < data/c.valueSize/10 {
				t.Errorf("%d of %d keys are left (%v), want at least a tenth", keys, data/c.valueSize, err)
			}
		})
	}
}
