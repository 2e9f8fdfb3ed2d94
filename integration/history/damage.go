package history

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/damage"
)

// Damage may stay unnoticed for the rest of a history. It hits only the first node, so that every record keeps an
// intact copy even if another node loses its disk.

// damageFile damages one of the files, and describes what it did.
func damageFile(paths []string, s Step) string {
	if len(paths) == 0 {
		return "no file to damage"
	}
	rng := s.draw()
	path, kind := paths[rng.IntN(len(paths))], damage.Kinds[rng.IntN(len(damage.Kinds))]
	_ = damage.File(vfs.Default, path, kind, rng) // the disk may be full
	return fmt.Sprintf("%s %s", kind, path)
}

// damageStore damages a file of a store after a checkpoint, and restarts the node, which then reads the file.
func damageStore(c *nodes.Cluster, s Step) (string, func() error, error) {
	n := c.Nodes[0]
	_, _ = n.TryCommand("SAVE") // it may be down
	n.Kill()
	return damageFile(damage.StoreFiles(vfs.Default, n.Dir), s), n.Start, nil
}

// damageLog damages a log segment of a stopped node. The node does not vote until it has caught up, so the other voters
// must stay.
func damageLog(c *nodes.Cluster, s Step) (string, func() error, error) {
	n := c.Nodes[0]
	if err := errors.Join(c.AwaitWhole(), n.Stop()); err != nil {
		return "damage a log", n.Start, err
	}
	what := damageFile(damage.LogFiles(vfs.Default, n.Dir), s)
	return what, c.AwaitWhole, n.Start()
}
