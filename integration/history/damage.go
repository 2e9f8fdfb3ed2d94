package history

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/damage"
)

// Damage may hit any node, but only one at a time, so that every record keeps an intact copy even if another node loses
// its disk. A node counts as damaged until a scrub of the whole cluster finds nothing. Until then, further damage hits
// the same node.

// Machine is a node whose files can be damaged: a real one or a simulated one.
type Machine interface {
	Name() string
	Start() error
	Stop() error
	Kill()
	TryCommand(args ...string) (nodes.Reply, error)
	// StartScrub asks the node for a scrub of the cluster. The node may be down.
	StartScrub()
	// WithFiles calls use with the node's file system and data directory.
	WithFiles(use func(fs vfs.FS, dir string))
	// FailReads makes reads of the files fail with EIO, and reads of all others succeed.
	FailReads(paths []string)
}

// DamageFault is a way to damage a Machine.
type DamageFault struct {
	Fault
	Damage func(m Machine, rng *rand.Rand) (what string, undo func() error, err error)
}

// readErrors is the name of the fault that needs Machine.FailReads.
const readErrors = "read-errors"

// DamageFaults lists the ways to damage a Machine.
func DamageFaults() []DamageFault {
	return []DamageFault{
		{Fault{Name: "damage-store", Weight: 5}, damageFile(damage.Stores)},
		{Fault{Name: "damage-index", Weight: 2}, damageFile(damage.Indexes)},
		{Fault{Name: "damage-log", Weight: 3}, damageFile(damage.Log)},
		{Fault{Name: readErrors, Weight: 4}, failReads},
	}
}

func damageFile(part damage.Part) func(Machine, *rand.Rand) (string, func() error, error) {
	return func(m Machine, rng *rand.Rand) (string, func() error, error) {
		return inflict(m, rng, func(stopped bool) (what string) {
			m.WithFiles(func(fs vfs.FS, dir string) { what = part.Random(fs, dir, stopped, rng) })
			return what
		})
	}
}

func failReads(m Machine, rng *rand.Rand) (string, func() error, error) {
	what, undo, err := inflict(m, rng, func(stopped bool) string {
		part, paths := damage.Parts[rng.IntN(len(damage.Parts))], []string(nil)
		m.WithFiles(func(fs vfs.FS, dir string) { paths = part.Half(fs, dir, stopped, rng) })
		m.FailReads(paths)
		return fmt.Sprintf("read errors in %d %s files", len(paths), part)
	})
	return what, func() error {
		m.FailReads(nil)
		return undo()
	}, err
}

// inflict calls harm, mostly after a checkpoint, and chooses how the server meets the damage: when it starts, in a
// compaction, in a scrub, or whenever a client or another fault needs the file.
func inflict(m Machine, rng *rand.Rand, harm func(stopped bool) string) (what string, undo func() error, err error) {
	if rng.IntN(4) > 0 {
		_, _ = m.TryCommand("SAVE") // it may be down
	}
	way := []string{"killed", "killed", "stopped", "compacts", "scrubs", "runs"}[rng.IntN(6)]
	switch way {
	case "killed":
		m.Kill()
	case "stopped":
		err = m.Stop()
	}
	stopped := way == "killed" || way == "stopped"
	what = fmt.Sprintf("%s of %s (%s)", harm(stopped), m.Name(), way)
	switch {
	case stopped && rng.IntN(3) == 0:
		return what, m.Start, err
	case stopped:
		err = errors.Join(err, m.Start())
	case way == "compacts":
		_, _ = m.TryCommand("COMPACT")
	case way == "scrubs":
		m.StartScrub()
	}
	return what, nothing, err
}

// process is a real node as a Machine.
type process struct{ *nodes.Node }

func (p process) WithFiles(use func(vfs.FS, string)) { use(vfs.Default, p.Dir) }

// ScrubTimeout is how long a fault waits for the scrub that lets it damage another node.
const ScrubTimeout = 3 * time.Second

// damageFaults are the DamageFaults for real processes.
func damageFaults() (list []Fault) {
	for _, d := range DamageFaults() {
		f := d.Fault
		f.MinNodes, f.NeedsDamage = 3, true
		f.Inject = func(c *nodes.Cluster, s Step) (string, func() error, error) {
			if n := c.Nodes[s.Nodes[0]]; c.Damaged == nil || c.Damaged != n && c.AwaitIntact(ScrubTimeout) == nil {
				c.Damaged = n
			}
			return d.Damage(process{c.Damaged}, s.draw())
		}
		list = append(list, f, atLeader(f))
	}
	return list
}
