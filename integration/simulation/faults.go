package simulation

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/integration/history"
)

// A fault is done to the cluster as a step of a plan says. do returns what it did, in words, and how that is undone. An order is given beside what
// else happens, and may be refused.
type fault struct {
	history.Fault
	do    func(c *Cluster, s history.Step, rng *rand.Rand) (what string, undo func())
	order func(c *Cluster, s history.Step, rng *rand.Rand) error
}

// faults are all that there are for so many shards.
func faults(shards int) []fault {
	list := []fault{
		{Fault: history.Fault{Name: "kill", Weight: 6}, do: kill},
		{Fault: history.Fault{Name: "power", Weight: 6}, do: powerFailure},
		{Fault: history.Fault{Name: "failed-sync", Weight: 2}, do: failedSync},
		{Fault: history.Fault{Name: "full-disk", Weight: 2}, do: fullDisk},
		{Fault: history.Fault{Name: "restart", Weight: 4}, do: restart},
		{Fault: history.Fault{Name: "save-kill", Weight: 3}, do: saveAndKill},
		{Fault: history.Fault{Name: "clock", Weight: 2}, do: skewClock},
		{Fault: history.Fault{Name: "stall-disk", Weight: 2}, do: stallDisk},
		{Fault: history.Fault{Name: "hand-over", Weight: 4}, do: handOver},
		{Fault: history.Fault{Name: "torn", Weight: 1}, do: interruptHandOver},
		{Fault: history.Fault{Name: "rolling", Weight: 1, Exclusive: true}, do: rollingRestart},
		{Fault: history.Fault{Name: "isolate", Weight: 4}, do: isolate},
		{Fault: history.Fault{Name: "one-way", Weight: 4}, do: oneWay},
		{Fault: history.Fault{Name: "bridge", Weight: 3}, do: bridge},
		{Fault: history.Fault{Name: "late", Weight: 2}, do: delayInbound},
		{Fault: history.Fault{Name: "slow", Weight: 3}, do: slowLinks},
		{Fault: history.Fault{Name: "clients", Weight: 2}, do: clientLinks},
		{Fault: history.Fault{Name: "suspend", Weight: 3}, do: suspend},
		{Fault: history.Fault{Name: "wipe", Weight: 1, Exclusive: true}, do: wipe},
	}
	for _, f := range list {
		switch f.Name {
		case "kill", "power", "stall-disk", "isolate", "one-way", "late", "torn", "suspend":
			list = append(list, atLeader(f))
		}
	}
	list = append(list, damageFaults()...)
	if shards > 1 {
		list = append(list, moves()...)
	}
	return list
}

// plan draws the faults of a history.
func (r *Run) plan() []history.Step {
	var names []history.Fault
	for _, f := range faults(r.Shards) {
		if len(r.Faults) == 0 || slices.Contains(r.Faults, f.Name) {
			names = append(names, f.Fault)
		}
	}
	return history.Plan(r.Seed, r.Length, r.Count, names)
}

// atLeader aims a fault at the node that leads when it comes, if one does.
func atLeader(f fault) fault {
	do := f.do
	f.Name += "-leader"
	f.do = func(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
		s.Nodes = slices.Clone(s.Nodes)
		if i := slices.IndexFunc(s.Nodes, func(i int) bool { return c.Members[i].up && c.Members[i].IsLeader() }); i > 0 {
			s.Nodes[0], s.Nodes[i] = s.Nodes[i], s.Nodes[0]
		}
		what, undo := do(c, s, rng)
		return what + " (leader)", undo
	}
	return f
}

func noUndo() {}

// victims are the first nodes of the step's order: mostly one, now and then more, all at times.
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

// powerFailure takes power from nodes: of what was not synced, any part may be on their disks when they are back.
func powerFailure(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	chosen, names := victims(c, s, rng)
	kept := []int{0, 0, 20, 50, 80}[rng.IntN(5)]
	for _, n := range chosen {
		n.crash(kept, rng.Uint64())
	}
	return fmt.Sprintf("no power for %s, %d %% of what was not synced is left", names, kept), func() { each(chosen, (*Node).Start) }
}

// failedSync has a node's next sync fail. The node has to end by itself, and starts again with what is on the disk.
func failedSync(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	n := c.Members[s.Nodes[0]]
	disk, seed := n.disk, rng.Uint64()
	disk.failNextSync.Store(true)
	return "a sync of " + n.name() + " fails", func() {
		disk.failNextSync.Store(false)
		if n.disk == disk && disk.syncFailed.Load() {
			n.crash(50, seed)
			n.Start()
		}
	}
}

// fullDisk leaves a node's log and stores no room. Simulated nodes have no reserve, so this is a disk whose reserve is used up, too.
// A node that ends for a cause in outOfSpaceExit is started again, as docs/operations.md tells operators to.
func fullDisk(c *Cluster, s history.Step, _ *rand.Rand) (string, func()) {
	n := c.Members[s.Nodes[0]]
	disk := n.disk
	disk.full.Store(true)
	return "full disk of " + n.name(), func() {
		disk.free()
		time.Sleep(100 * time.Millisecond) // a write that has just failed may still end the node
		if n.disk == disk && n.process.outOfSpace.Load() {
			n.Kill()
			n.Start()
		}
	}
}

// outOfSpaceExit matches the fatal log line of a node that could not record a checkpoint, or store entries that replace others.
var outOfSpaceExit = regexp.MustCompile(`exiting after a fatal error.*(: mark index \d+: |conflicting log entries were deleted).*no space left on device`)

func restart(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	chosen, names := victims(c, s, rng)
	each(chosen, (*Node).Stop)
	return "stop " + names, func() { each(chosen, (*Node).Start) }
}

// saveAndKill kills nodes a few milliseconds after a checkpoint has begun.
func saveAndKill(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	chosen, names := victims(c, s, rng)
	for _, n := range chosen {
		_, _ = n.Command("BGSAVE") // it may be down
	}
	time.Sleep(time.Duration(rng.IntN(5000)) * time.Microsecond)
	each(chosen, (*Node).Kill)
	return "save and kill " + names, func() { each(chosen, (*Node).Start) }
}

// skewClock moves a node's clock by up to an hour and lets it run fast or slow.
func skewClock(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	n := c.Members[s.Nodes[0]]
	shift := []int64{100, 1000, 60_000, 3_600_000}[rng.IntN(4)] * int64(1-2*rng.IntN(2))
	skew := rng.Int64N(200_000) - 100_000
	set := func(shift, skew int64) {
		_, _ = n.Command("DEBUG", "LARDER-CLOCK", strconv.FormatInt(shift, 10), strconv.FormatInt(skew, 10)) // it may be down
	}
	set(shift, skew)
	return fmt.Sprintf("clock of %s %+d ms %+d ppm", n.name(), shift, skew), func() { set(0, 0) }
}

// stallDisk has a node's log and votes wait for its disk. That ends by itself.
func stallDisk(c *Cluster, s history.Step, _ *rand.Rand) (string, func()) {
	n := c.Members[s.Nodes[0]]
	set := func(d time.Duration) {
		_, _ = n.Command("DEBUG", "LARDER-DISK", strconv.FormatInt(d.Milliseconds(), 10)) // it may be down
	}
	set(s.Duration)
	return "the disk of " + n.name() + " does not answer", func() { set(0) }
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

// stepRand is a random source for what a step's fault decides.
func stepRand(s history.Step) *rand.Rand { return rand.New(rand.NewPCG(s.Seed, 0)) }
