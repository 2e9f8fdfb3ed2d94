package simulation

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"time"

	"github.com/larder-db/larder/integration/history"
	"github.com/larder-db/larder/internal/test/damage"
)

// Damage may stay unnoticed for the rest of a history. It hits only the first node, so that every record keeps an
// intact copy even if another node loses its disk.

// dataDir is the node's current data directory.
func (n *Node) dataDir() string { return filepath.Join(n.dir, strconv.Itoa(n.lives)) }

// damageFile damages one of the node's files, and describes what it did.
func (n *Node) damageFile(paths []string, rng *rand.Rand) string {
	if len(paths) == 0 {
		return "no file to damage"
	}
	path, kind := paths[rng.IntN(len(paths))], damage.Kinds[rng.IntN(len(damage.Kinds))]
	n.disk.links.Lock()
	defer n.disk.links.Unlock()
	_ = damage.File(n.disk.files, path, kind, rng) // the node may have removed the file
	return fmt.Sprintf("%s %s", kind, path)
}

// damageStore damages a file of a store after a checkpoint. A compaction or a restart then reads the file.
func damageStore(c *Cluster, _ history.Step, rng *rand.Rand) (string, func()) {
	n := c.Members[0]
	_, _ = n.Command("SAVE") // it may be down
	what := n.damageFile(damage.StoreFiles(n.disk.files, n.dataDir()), rng)
	if rng.IntN(3) == 0 {
		_, _ = n.Command("COMPACT")
		return what, nothing
	}
	if n.up {
		n.Kill()
		n.Start()
	}
	return what + " and restart", nothing
}

// readErrors makes reads of the tables and value files fail, while a compaction or a restart needs them.
func readErrors(c *Cluster, _ history.Step, rng *rand.Rand) (string, func()) {
	n := c.Members[0]
	_, _ = n.Command("SAVE") // it may be down
	restart := n.up && rng.IntN(2) == 0
	if restart {
		n.Kill()
	}
	disk, bad := n.disk, map[string]bool{}
	for _, path := range damage.StoreFiles(disk.files, n.dataDir()) {
		bad[path] = filepath.Ext(path) != "" && rng.IntN(2) == 0
	}
	disk.unreadable.Store(&bad)
	if restart {
		n.Start()
	} else {
		_, _ = n.Command("COMPACT")
	}
	return "read errors on " + n.name(), func() { disk.unreadable.Store(nil) }
}

// damageLog damages a log segment of a stopped node. The node does not vote until it has caught up, so the other voters
// must stay.
func damageLog(c *Cluster, _ history.Step, rng *rand.Rand) (string, func()) {
	n := c.Members[0]
	if err := c.AwaitWhole(); err != nil {
		c.fault(err)
	}
	n.Stop()
	what := n.damageFile(damage.LogFiles(n.disk.files, n.dataDir()), rng)
	n.Start()
	return what, func() {
		time.Sleep(time.Second) // a lost last segment shows only in the leader's heartbeats
		if err := c.AwaitWhole(); err != nil {
			c.fault(fmt.Errorf("after damage to the log of %s: %w", n.name(), err))
		}
	}
}
