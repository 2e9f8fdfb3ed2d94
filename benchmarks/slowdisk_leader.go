package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	maxRecoverySeconds = 15 // the target
	recoveryTimeout    = 45 * time.Second

	// Writes are fast again once, for recoveryQuiet, each has succeeded within fastWrite.
	fastWrite     = 100 * time.Millisecond
	recoveryQuiet = 2 * time.Second

	// coldKeys keys of slowDiskValueSize do not fit into the nodes' memory.
	coldKeys = 30_000
)

// diskFault is a limit that the leader's disk suddenly gets.
type diskFault struct {
	name           string
	v1File, v2Name string
	limit          int // per second
}

var diskFaults = []diskFault{
	{"until writes are fast again, after the leader's disk slows to 6 writes per second", "blkio.throttle.write_iops_device", "wiops", 6},
	{"until writes are fast again, after the leader's reads hang", "blkio.throttle.read_bps_device", "rbps", 2},
}

// setLimit sets the fault's limit on a device, or removes it if limit is 0.
func (f diskFault) setLimit(d *loopDevice, limit int) error {
	number, err := os.ReadFile(filepath.Join("/sys/block", filepath.Base(d.path), "dev"))
	if err != nil {
		return err
	}
	device, value := strings.TrimSpace(string(number)), strconv.Itoa(limit)
	if !d.cgroup.v2 {
		return d.cgroup.set(f.v1File, device+" "+value)
	}
	if limit == 0 {
		value = "max"
	}
	return d.cgroup.set("io.max", device+" "+f.v2Name+"="+value)
}

// slowLeader measures diskFaults in interleaved rounds, each on a new cluster.
func (b *bench) slowLeader() (err error) {
	faults := slices.DeleteFunc(slices.Clone(diskFaults), func(f diskFault) bool { return !strings.Contains(f.name, b.slowDiskOptions.match) })
	if len(faults) == 0 {
		return nil
	}
	var device loopDevice
	defer func() { err = errors.Join(err, device.close()) }()
	if err := device.open(filepath.Join(b.dir, "slowleader.img"), b.dir); err != nil {
		return fmt.Errorf("cannot create a throttled device, which needs Linux and root: %w", err)
	}
	results := make([][]float64, len(faults))
	for range b.rounds {
		for i, f := range faults {
			took, err := b.recoverFrom(f, &device)
			if err != nil {
				return fmt.Errorf("%s: %w", f.name, err)
			}
			results[i] = append(results[i], took.Seconds())
		}
	}
	for i, f := range faults {
		b.report.valueOfRounds(f.name, "s", results[i], nil, maxRecoverySeconds)
	}
	return nil
}

// recoverFrom starts three voters with the leader on the device, injects the fault, and returns the result of awaitFastWrites.
func (b *bench) recoverFrom(f diskFault, device *loopDevice) (took time.Duration, err error) {
	c := &cluster{b: b, firstParent: device.dir,
		directives: []string{"--cluster-secret", "benchmarks", "--maxmemory", "16mb", "--disk-direct-reads", "yes", "--log-segment-size", "4mb"}}
	defer c.destroy()
	for range voters {
		if _, err := c.addNode(); err != nil {
			return 0, err
		}
	}
	first := c.nodes[0]
	if err := errors.Join(c.awaitVoters(voters), b.fill(first, coldKeys, keyOf, slowDiskValueSize)); err != nil {
		return 0, err
	}
	for _, s := range c.nodes {
		if err := b.runCommand(s, '+', "SAVE"); err != nil {
			return 0, err
		}
	}
	if leader, err := c.leader(); err != nil || leader != first {
		return 0, errors.Join(errors.New("the node on the throttled device does not lead"), err)
	}
	if err := device.cgroup.set("cgroup.procs", strconv.Itoa(first.cmd.Process.Pid)); err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, f.setLimit(device, 0)) }() // a process cannot exit during I/O
	return c.awaitFastWrites(func() error { return f.setLimit(device, f.limit) })
}

// awaitFastWrites calls inject, and appends to random keys through the followers. It returns the time until the end of the
// last slow or failed write, or recoveryTimeout. It fails if the fault has slowed no write by then.
func (c *cluster) awaitFastWrites(inject func() error) (time.Duration, error) {
	var writers sync.WaitGroup
	defer writers.Wait()
	var stop atomic.Bool
	defer stop.Store(true)
	if err := inject(); err != nil {
		return 0, err
	}
	start, followers := time.Now(), c.nodes[1:]
	lastSlow, lastFast := make([]atomic.Int64, len(followers)), make([]atomic.Int64, len(followers))
	for i, s := range followers {
		conns, err := c.b.connect(s, 1)
		defer conns.close()
		if err != nil {
			return 0, err
		}
		writers.Go(func() {
			for ; !stop.Load(); time.Sleep(failoverPeriod) {
				sent := time.Now()
				if err := conns.list[0].do("APPEND", string(keyOf(rand.IntN(coldKeys))), "x"); err != nil || time.Since(sent) >= fastWrite {
					lastSlow[i].Store(int64(time.Since(start)))
				} else {
					lastFast[i].Store(int64(time.Since(start)))
				}
			}
		})
	}
	var slow, fast int64 // since start: the last slow write of any writer, and the last fast write of the writer that is furthest behind
	for time.Since(start) < recoveryTimeout && c.b.ctx.Err() == nil {
		time.Sleep(fastWrite)
		slow, fast = 0, int64(recoveryTimeout)
		for i := range followers {
			slow, fast = max(slow, lastSlow[i].Load()), min(fast, lastFast[i].Load())
		}
		if slow > 0 && time.Duration(fast-slow) >= recoveryQuiet {
			return time.Duration(slow), nil
		}
	}
	if slow == 0 && time.Duration(fast) > recoveryTimeout-recoveryQuiet {
		return 0, errors.New("no write was slow, so the limit on the device had no effect")
	}
	return recoveryTimeout, c.b.ctx.Err()
}
