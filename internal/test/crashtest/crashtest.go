// Package crashtest simulates a machine crash, or injects an error, at each file system operation of a test.
package crashtest

import (
	"fmt"
	"math/rand/v2"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// Kept lists the percentages of unsynced data that survive a simulated crash. The surviving file blocks and directory
// entries are chosen at random, regardless of write order. A removed entry reappears unless its directory was synced.
// Under the race detector, tests check only every tenth crash; the list has seven elements so that each is still used.
var Kept = []int{0, 100, 20, 50, 50, 80, 35}

// Crash is the state of the disk after a simulated crash.
type Crash[S any] struct {
	FS            *vfs.MemFS
	Before, After S // the test's state just before and just after the disk was cloned
	What          string
}

// Crashes collects the simulated crashes of one test run.
type Crashes[S any] struct {
	disk  *vfs.MemFS
	state func() S
	mu    struct {
		sync.Mutex
		crashPoints uint64
		all         []Crash[S]
	}
}

// Watch wraps disk in a file system that records one crash per element of Kept before every write operation. state
// returns the test's current state.
func Watch[S any](disk *vfs.MemFS, state func() S) (vfs.FS, *Crashes[S]) {
	c := &Crashes[S]{disk: disk, state: state}
	return errorfs.Wrap(LockedLinks{disk, &c.mu.Mutex}, errorfs.InjectorFunc(c.recordCrashes)), c
}

// All returns the crashes recorded so far.
func (c *Crashes[S]) All() []Crash[S] {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.all
}

func (c *Crashes[S]) recordCrashes(op errorfs.Op) error {
	if op.Kind.ReadOrWrite() != errorfs.OpIsWrite {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.crashPoints++
	for seed, kept := range Kept {
		before := c.state() // everything that is durable by now is in the clone
		fs := Left(c.disk, kept, c.mu.crashPoints, uint64(seed))
		c.mu.all = append(c.mu.all, Crash[S]{fs, before, c.state(),
			fmt.Sprintf("crash %d.%d before %v of %s, %d%% kept", c.mu.crashPoints, seed, op.Kind, op.Path, kept)})
	}
	return nil
}

// Left returns a clone of disk after a crash that preserves kept percent of the unsynced data.
func Left(disk *vfs.MemFS, kept int, seed, stream uint64) *vfs.MemFS {
	return disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: kept, RNG: rand.New(rand.NewPCG(seed, stream))})
}

// LockedLinks prevents a deadlock in MemFS: its Link acquires a read lock twice, and CrashClone may request the write
// lock in between.
type LockedLinks struct {
	*vfs.MemFS
	Mu *sync.Mutex
}

// Link implements vfs.FS.
func (l LockedLinks) Link(from, to string) error {
	l.Mu.Lock()
	defer l.Mu.Unlock()
	return l.MemFS.Link(from, to)
}

// FailAt wraps disk in a file system whose n-th operation fails, counting from 0 and including reads. failedOp
// describes that operation, or returns "" if it has not been reached.
func FailAt(disk vfs.FS, n int) (fs vfs.FS, failedOp func() string) {
	var mu sync.Mutex
	count, failed := 0, ""
	inject := func(op errorfs.Op) error {
		mu.Lock()
		defer mu.Unlock()
		if count++; count-1 != n {
			return nil
		}
		failed = fmt.Sprintf("error %d at %v of %s", n, op.Kind, op.Path)
		return errorfs.ErrInjected
	}
	return errorfs.Wrap(disk, errorfs.InjectorFunc(inject)), func() string {
		mu.Lock()
		defer mu.Unlock()
		return failed
	}
}
