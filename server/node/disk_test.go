package node

import (
	"errors"
	"testing"
	"time"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/server/config"
)

// TestDiskBoundByItself: without maxdisk a policy that evicts has the disk for a bound, which leaves room to work.
func TestDiskBoundByItself(t *testing.T) {
	t.Parallel()
	const gb = int64(1) << 30
	free := 100 * gb
	n := &Node{Disk: disk{size: 200 * gb, free: func() (int64, error) { return free, nil }}}
	v := &config.Values{MaxMemoryPolicy: config.AllKeysLRU, CheckpointLogBytes: gb / 4}
	if got, want := n.diskBound(v, 60*gb), 140*gb-gb; got != want {
		t.Errorf("a large disk: %d, want %d", got, want)
	}
	free = gb / 2
	if got, want := n.diskBound(v, gb/2), gb/2; got != want {
		t.Errorf("a small disk: %d, want %d", got, want)
	}
	v.MaxDisk = 3 * gb
	if got := n.diskBound(v, gb); got != v.MaxDisk {
		t.Errorf("maxdisk is not gone by: %d", got)
	}
	v.MaxDisk, v.MaxMemoryPolicy = 0, config.NoEviction
	if got := n.diskBound(v, gb); got != 0 {
		t.Errorf("noeviction: %d", got)
	}
	n.Disk.free, v.MaxMemoryPolicy = func() (int64, error) { return 0, errors.New("not known") }, config.AllKeysLRU
	if got := n.diskBound(v, gb); got != 0 {
		t.Errorf("an unknown disk: %d", got)
	}
}

func TestIdleLogShrinksOnce(t *testing.T) {
	const segment = 64 << 20
	a := logActivity{}
	log := aof.Stats{Written: 400 << 20, Bytes: 6 * segment}
	if a.isIdle(time.Minute, log.Written) || a.isIdle(time.Minute+idleLogTime/2, log.Written) {
		t.Error("the log is idle right after writes")
	}
	if !a.isIdle(time.Minute+idleLogTime, log.Written+100) || !a.shouldShrink(log, segment) {
		t.Error("a large log with a trickle of writes is not shrunk")
	}
	a.shrunkAt = log.Written
	if a.shouldShrink(log, segment) {
		t.Error("a log that could not be shrunk is shrunk again without further writes")
	}
	if a.shouldShrink(aof.Stats{Written: 2 * log.Written, Bytes: segment + smallSegment}, segment) {
		t.Error("a log of the size of a new one is shrunk")
	}
}
