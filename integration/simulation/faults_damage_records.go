package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/integration/history"
	"github.com/larder-db/larder/internal/test/damage"
)

// The faults in this file damage several nodes at once, under one rule: each record keeps an intact copy. They start from
// a cluster in which a scrub finds nothing, and no further damage or wipe follows until that is the case again.

// recordDamage flips bits in individual records, which it finds by the values of the cache's sessions. It damages a record
// on one or two of the three nodes that have synced it, so that all nodes may end up with damage.
type recordDamage struct {
	name       string
	files      func(fs vfs.FS, dir string) []string
	checkpoint bool // all nodes take a checkpoint first
}

var (
	storedValues        = recordDamage{"values", valueFiles, true}
	checkpointedEntries = recordDamage{"checkpointed log entries", damage.LogFiles, true}
	recentEntries       = recordDamage{"recent log entries", damage.LogFiles, false}
)

func valueFiles(fs vfs.FS, dir string) []string {
	return slices.DeleteFunc(damage.StoreFiles(fs, dir), func(path string) bool { return !strings.HasSuffix(path, ".val") })
}

const (
	maxDamagedRecords = 4
	maxCandidates     = 40
)

func (d recordDamage) inSource(r *Run, _ history.Step, rng *rand.Rand) (string, func()) {
	return d.inject(r.source, r.cache.recentValues(), 1+rng.IntN(maxDamagedRecords), rng)
}

// damageStandby injects any kind of damage into the standby. Its log entries combine many of the source's, so two values
// may be in the same record, and only one is damaged.
func damageStandby(r *Run, s history.Step, rng *rand.Rand) (string, func()) {
	records := func(c *Cluster, _ history.Step, rng *rand.Rand) (string, func()) {
		return pick(rng, storedValues, checkpointedEntries, recentEntries).inject(c, r.cache.recentValues(), 1, rng)
	}
	return inStandby(records, records, damageOneNode("damage-store"), damageOneNode("damage-log"), damageOneNode("read-errors"))(r, s, rng)
}

// recentValues returns values of sessions, newest first. Their writes did not overlap, so each is in another log entry.
func (c *cache) recentValues() (values []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	before := time.Now()
	for _, w := range slices.Backward(c.sessions) {
		if w.acked.Before(before) {
			if values, before = append(values, w.value), w.sent; len(values) == maxCandidates {
				break
			}
		}
	}
	return values
}

// inject damages up to count of the records with the given values, which are ordered newest first.
func (d recordDamage) inject(c *Cluster, values []string, count int, rng *rand.Rand) (string, func()) {
	if err := c.ensureIntact(history.ScrubTimeout); err != nil {
		return fmt.Sprintf("%s damage to %s: %v", skipped, d.name, err), noUndo
	}
	if d.checkpoint {
		c.broadcast("SAVE")
	}
	victims, copies := d.chooseVictims(c, values, count, rng)
	if len(victims) == 0 {
		return fmt.Sprintf("%s damage to %s: none is on three nodes", skipped, d.name), noUndo
	}
	c.severalDamaged.Store(true)
	discovery := pick(rng, "killed", "stopped", "scrubbed", "running")
	var stopped []*Node
	for _, n := range c.Members {
		if len(victims[n]) > 0 && n.up && (discovery == "killed" || discovery == "stopped") {
			stopped = append(stopped, n)
		}
	}
	if discovery == "killed" {
		each(stopped, (*Node).Kill)
	}
	each(stopped, (*Node).Stop)
	for n, values := range victims {
		machine{n}.WithFiles(func(fs vfs.FS, dir string) {
			for _, value := range values {
				_ = damage.Text(fs, d.files(fs, dir), value) // the server may have removed the file
			}
		})
	}
	each(stopped, (*Node).Start)
	if discovery == "scrubbed" {
		machine{pick(rng, c.Members...)}.StartScrub()
	}
	return fmt.Sprintf("damage to %s on %v (%s)", d.name, copies, discovery), c.restartExited
}

// chooseVictims returns the values to damage on each node, and the names of the nodes for each value.
func (d recordDamage) chooseVictims(c *Cluster, values []string, count int, rng *rand.Rand) (victims map[*Node][]string, copies []string) {
	holders := map[string][]*Node{}
	for _, n := range c.Members {
		synced := n.disk.afterCrash(0, 0).files
		contents := damage.Contents(synced, d.files(synced, n.dataDir()))
		for _, value := range values {
			if strings.Contains(contents, value) {
				holders[value] = append(holders[value], n)
			}
		}
	}
	values = slices.DeleteFunc(slices.Clone(values), func(value string) bool { return len(holders[value]) < 3 })
	// Damage to the last entries of a log is indistinguishable from a torn write, so the newest values are spared.
	values = values[min(2, len(values)):]
	victims = map[*Node][]string{}
	for _, value := range values[:min(count, len(values))] {
		var names []string
		for _, i := range rng.Perm(len(holders[value]))[:1+rng.IntN(2)] {
			n := holders[value][i]
			victims[n], names = append(victims[n], value), append(names, n.name())
		}
		copies = append(copies, strings.Join(names, "+"))
	}
	return victims, copies
}

// damageTwoStores damages any files in the stores of two nodes, so the other nodes must stay intact until the repair is
// complete. The third node may lag behind, in which case only the logs of the damaged nodes have the latest writes.
func damageTwoStores(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	if !c.requireIntact("before two stores are damaged") {
		return skipped + " damage to two stores", noUndo
	}
	victims, third := []*Node{c.Members[s.Nodes[0]], c.Members[s.Nodes[1]]}, c.Members[s.Nodes[2]]
	discovery := pick(rng, "running", "killed", "killed while "+third.name()+" lags")
	c.broadcast("SAVE")
	before := checkpointMarkers(victims)
	if err := c.awaitReplication(); err != nil {
		return fmt.Sprintf("%s damage to two stores: %v", skipped, err), noUndo
	}
	if strings.HasSuffix(discovery, "lags") {
		third.Kill()
		time.Sleep(randomDuration(rng, time.Second))
	}
	if discovery != "running" {
		each(victims, (*Node).Kill)
	}
	defer each(c.Members, (*Node).Start)
	if !slices.Equal(before, checkpointMarkers(victims)) {
		return skipped + " damage to two stores: a newer checkpoint may have the only copies of writes", noUndo
	}
	c.severalDamaged.Store(true)
	var damaged []string
	for _, n := range victims {
		machine{n}.WithFiles(func(fs vfs.FS, dir string) {
			damaged = append(damaged, damage.Stores.Random(fs, dir, !n.up, rng)+" of "+n.name())
		})
	}
	return fmt.Sprintf("%s (%s)", strings.Join(damaged, ", "), discovery), func() { c.requireIntact("after two stores were damaged") }
}

// checkpointMarkers returns the names of files that each checkpoint on the nodes renames.
func checkpointMarkers(nodes []*Node) (paths []string) {
	for _, n := range nodes {
		machine{n}.WithFiles(func(fs vfs.FS, dir string) { paths = append(paths, damage.Files(fs, dir, "marker.checkpoint*")...) })
	}
	return paths
}

// awaitReplication waits until all voters have applied the entries that any replica has applied now.
func (c *Cluster) awaitReplication() error {
	targets := map[uint32]uint64{}
	return eventually("a replica lags", func() error {
		status, err := c.Members[0].status()
		first := len(targets) == 0
		for _, g := range status.Groups {
			for _, replica := range g.Replicas {
				if first {
					targets[g.Group] = max(targets[g.Group], replica.Applied)
				}
			}
			for _, replica := range g.Replicas {
				if replica.Votes() && replica.Applied < targets[g.Group] {
					err = fmt.Errorf("%s has applied %d of %d entries in group %d", replica.Node, replica.Applied, targets[g.Group], g.Group)
				}
			}
		}
		return err
	})
}
