package simulation

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/larder-db/larder/integration/history"
)

func noUndo() {}

// victims returns the first nodes in the step's order: usually one, and sometimes several or all.
func victims(c *Cluster, s history.Step, rng *rand.Rand) (chosen []*Node, names string) {
	count := 1
	if rng.IntN(4) == 0 {
		count += rng.IntN(len(s.Nodes))
	}
	var all []string
	for _, i := range s.Nodes[:count] {
		chosen = append(chosen, c.Members[i])
		all = append(all, c.Members[i].name())
	}
	return chosen, strings.Join(all, " ")
}

func each(chosen []*Node, do func(*Node)) {
	for _, n := range chosen {
		do(n)
	}
}

func kill(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	chosen, names := victims(c, s, rng)
	each(chosen, (*Node).Kill)
	return "kill " + names, func() { each(chosen, (*Node).Start) }
}

// powerFailure stops nodes. Any part of their unsynced data may be on their disks afterwards.
func powerFailure(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	chosen, names := victims(c, s, rng)
	kept := pick(rng, 0, 0, 20, 50, 80)
	for _, n := range chosen {
		n.crash(kept, rng.Uint64())
	}
	return fmt.Sprintf("power failure of %s, which keep %d%% of their unsynced data", names, kept), func() { each(chosen, (*Node).Start) }
}

// failedSync makes a node's next sync fail. The node must exit. Usually it restarts with its page cache, which has data that
// the disk lacks, and loses power only after it has acknowledged more writes.
func failedSync(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	n := c.Members[s.Nodes[0]]
	disk, seed, keepsCache := n.disk, rng.Uint64(), rng.IntN(4) > 0
	disk.syncErrno.Store(pick(rng, syscall.EIO, syscall.ENOSPC))
	disk.failNextSync.Store(true)
	return "a sync of " + n.name() + " fails", func() {
		disk.failNextSync.Store(false)
		if n.disk == disk && disk.syncFailed.Load() {
			if keepsCache {
				n.Kill()
				n.Start()
				time.Sleep(2 * time.Second)
			}
			n.crash(50, seed)
			n.Start()
		}
	}
}

// fullDisk fills a node's disk. Simulated nodes have no reserve, so it is as if that were used up too. A node that exits
// with outOfSpaceExit is restarted, as docs/failures.md advises.
func fullDisk(c *Cluster, s history.Step, _ *rand.Rand) (string, func()) {
	n := c.Members[s.Nodes[0]]
	disk := n.disk
	disk.full.Store(true)
	return "full disk of " + n.name(), func() {
		disk.free()
		n.restartIfOutOfSpace(disk)
	}
}

// restartIfOutOfSpace restarts a node that has exited because d was full, unless it has crashed since.
func (n *Node) restartIfOutOfSpace(d *disk) {
	time.Sleep(100 * time.Millisecond) // a write that has just failed may still make the node exit
	if n.disk == d && n.process.outOfSpace.Load() {
		n.Kill()
		n.Start()
	}
}

// outOfSpaceExit matches the fatal log line of a node that could not record a checkpoint, or store entries that replace
// others.
var outOfSpaceExit = regexp.MustCompile(`exiting after a fatal error.*(: mark index \d+: |conflicting log entries were deleted|MANIFEST .*failed).*no space left on device`)

func restart(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	chosen, names := victims(c, s, rng)
	each(chosen, (*Node).Stop)
	return "stop " + names, func() { each(chosen, (*Node).Start) }
}

// saveAndKill kills nodes a few milliseconds after the start of a checkpoint.
func saveAndKill(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	chosen, names := victims(c, s, rng)
	for _, n := range chosen {
		_, _ = n.Command("BGSAVE") // it may be down
	}
	time.Sleep(time.Duration(rng.IntN(5000)) * time.Microsecond)
	each(chosen, (*Node).Kill)
	return "save and kill " + names, func() { each(chosen, (*Node).Start) }
}

// skewClock shifts a node's clock by up to an hour, and makes it drift.
func skewClock(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	n := c.Members[s.Nodes[0]]
	shift := pick[int64](rng, 100, 1000, 60_000, 3_600_000) * pick[int64](rng, 1, -1)
	skew := rng.Int64N(200_000) - 100_000
	set := func(shift, skew int64) {
		_, _ = n.Command("DEBUG", "LARDER-CLOCK", strconv.FormatInt(shift, 10), strconv.FormatInt(skew, 10)) // it may be down
	}
	set(shift, skew)
	return fmt.Sprintf("clock of %s %+d ms %+d ppm", n.name(), shift, skew), func() { set(0, 0) }
}

// stallDisk blocks the writes of a node's log and votes. The stall ends automatically.
func stallDisk(c *Cluster, s history.Step, _ *rand.Rand) (string, func()) {
	n := c.Members[s.Nodes[0]]
	set := func(d time.Duration) {
		_, _ = n.Command("DEBUG", "LARDER-DISK", strconv.FormatInt(d.Milliseconds(), 10)) // it may be down
	}
	set(s.Duration)
	return "the disk of " + n.name() + " stalls", func() { set(0) }
}

func rollingRestart(c *Cluster, s history.Step, _ *rand.Rand) (string, func()) {
	for _, i := range s.Nodes {
		c.Members[i].Stop()
		c.Members[i].Start()
		if err := c.AwaitHealthy(); err != nil {
			c.fail(fmt.Errorf("after a restart of %s: %w", c.Members[i].name(), err))
		}
	}
	return "rolling restart", noUndo
}

// outageDuringSyncs cuts the power of all nodes while only one completes its syncs. The others return first, and elect a leader
// without the entries that only that one has.
func outageDuringSyncs(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	quick := c.Members[s.Nodes[0]]
	others := slices.DeleteFunc(slices.Clone(c.Members), func(n *Node) bool { return n == quick })
	defer (&slowness{syncs: hang}).apply(others, hang)()
	time.Sleep(50*time.Millisecond + randomDuration(rng, 200*time.Millisecond))
	for _, n := range c.Members {
		n.crash(0, rng.Uint64())
	}
	return "outage of all nodes, while only " + quick.name() + " syncs", func() {
		each(others, (*Node).Start)
		time.Sleep(3 * time.Second)
		quick.Start()
	}
}

// outage kills all nodes, or cuts their power. They return one by one.
func outage(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	kept := pick(rng, 0, 50, 100)
	for _, n := range c.Members {
		n.crash(kept, rng.Uint64())
	}
	return fmt.Sprintf("outage of all nodes, which keep %d%% of their unsynced data", kept), func() {
		for _, i := range s.Nodes {
			c.Members[i].Start()
			time.Sleep(randomDuration(rng, time.Second))
		}
	}
}
