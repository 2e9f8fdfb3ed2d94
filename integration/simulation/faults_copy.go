package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/larder-db/larder/integration/history"
	"github.com/larder-db/larder/internal/test/damage"
)

// copyTimeout is how long a wiped node may take to begin receiving files. It gets none if the stores are small.
const copyTimeout = 20 * time.Second

// The parts of paths by which a tripwire recognizes the steps of a copy.
const (
	sendingFiles    = "/clones/"
	receivingFiles  = "/received" // the first write precedes the request for the files
	assemblingStore = "/received/store"
	movingStore     = "/gone-shard"
)

// tripwire fires before a chosen operation on a disk.
type tripwire struct {
	counts func(errorfs.Op) bool
	left   atomic.Int64
	hold   func() // delays that operation, so that the fault comes first
	fired  chan struct{}
}

// newTripwire returns a tripwire that fires at the nth operation that counts, beginning with 1.
func newTripwire(nth int, counts func(errorfs.Op) bool, hold func()) *tripwire {
	w := &tripwire{counts: counts, hold: hold, fired: make(chan struct{})}
	w.left.Store(int64(nth))
	return w
}

// observe counts an operation. w may be nil.
func (w *tripwire) observe(op errorfs.Op) {
	if w != nil && w.counts(op) && w.left.Add(-1) == 0 {
		close(w.fired)
		w.hold()
	}
}

// wipeUntilWrite wipes a node and restarts it. It returns at the given write of a step of the copy, counting from 1, and reports
// whether there has been one. That write is delayed by pause.
func (n *Node) wipeUntilWrite(via *Node, step string, write int, pause time.Duration) bool {
	return n.cluster.awaitWrite(step, write, pause, func() { n.wipeAndRejoin(via) })
}

// awaitWrite is wipeUntilWrite for a copy that begin causes.
func (c *Cluster) awaitWrite(step string, write int, pause time.Duration, begin func()) bool {
	isWrite := func(op errorfs.Op) bool {
		return op.Kind.ReadOrWrite() == errorfs.OpIsWrite && strings.Contains(op.Path, step)
	}
	w := newTripwire(write, isWrite, func() { time.Sleep(pause) })
	begin()
	for _, member := range c.Members {
		member.disk.tripwire.Store(w)
		defer member.disk.tripwire.Store(nil)
	}
	select {
	case <-w.fired:
		return true
	case <-time.After(copyTimeout):
		return false
	}
}

// disturbFileCopy wipes a node, and injects a fault into it or into the sender while it receives the files of a store.
func disturbFileCopy(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	n, via := c.Members[s.Nodes[0]], c.Members[s.Nodes[1]]
	if !c.requireIntact("before " + n.name() + " is wiped") {
		return skipped + " copy-files", noUndo
	}
	c.compact() // truncates the logs
	description, undo := "no files are copied", noUndo
	step, write := pick(rng, sendingFiles, receivingFiles), rng.IntN(pick(rng, 1, 10, 60))
	if rng.IntN(3) == 0 {
		step, write = pick(rng, assemblingStore, movingStore), rng.IntN(3)
	}
	if n.wipeUntilWrite(via, step, 1+write, time.Microsecond) {
		victim := pick(rng, n, n, via)
		if i := slices.IndexFunc(c.Members, (*Node).hasPinnedFiles); i >= 0 && rng.IntN(3) > 0 {
			victim = c.Members[i]
		}
		description, undo = disturb(c, victim, pick(rng, copyFaults...), rng)
	}
	return fmt.Sprintf("wipe %s; %s", n.name(), description), func() {
		undo()
		c.requireIntact("after " + n.name() + " was wiped")
	}
}

// hasPinnedFiles reports whether one of the node's stores has a clone.
func (n *Node) hasPinnedFiles() bool { return len(n.filesOf(sendingFiles)) > 0 }

// filesOf returns the node's data files that belong to a step of a copy.
func (n *Node) filesOf(step string) (paths []string) {
	machine{n}.WithFiles(func(fs vfs.FS, dir string) { paths = damage.Files(fs, dir, "*.sst", "*.val") })
	return slices.DeleteFunc(paths, func(path string) bool { return !strings.Contains(path, step) })
}

// copyFaults are the faults that disturb injects.
var copyFaults = []string{"crash", "full disk", "isolation", "reset", "damage"}

// disturb injects a fault into one side of a copy. A node without files of the copy crashes instead of being damaged.
func disturb(c *Cluster, n *Node, fault string, rng *rand.Rand) (string, func()) {
	step := history.Step{Nodes: append([]int{n.index}, slices.DeleteFunc(rng.Perm(len(c.Members)), func(i int) bool { return i == n.index })...)}
	switch files := slices.Concat(n.filesOf(sendingFiles), n.filesOf(receivingFiles)); {
	case fault == "full disk":
		return fullDisk(c, step, rng)
	case fault == "isolation":
		return isolate(c, step, rng)
	case fault == "reset":
		for _, other := range step.Nodes[1:] {
			c.Net.resetConnections(n.ip, c.Members[other].ip)
		}
		return "reset of the connections of " + n.name(), noUndo
	case fault == "damage" && len(files) > 0:
		return damageCopiedFile(c, n, pick(rng, files...), rng)
	}
	kept := pick(rng, 0, 50, 100)
	n.crash(kept, rng.Uint64())
	return fmt.Sprintf("crash of %s, which keeps %d%% of its unsynced data", n.name(), kept), n.Start
}

// damageCopiedFile flips a bit in a file that a node has received, or is about to send. A sender's store has the same file.
func damageCopiedFile(c *Cluster, n *Node, path string, rng *rand.Rand) (description string, undo func()) {
	c.damaged = n
	machine{n}.WithFiles(func(fs vfs.FS, _ string) {
		description = fmt.Sprintf("damage to %s: %v", path, damage.File(fs, path, damage.Flip, rng))
	})
	return description, c.restartExited
}
