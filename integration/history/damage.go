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
	Damage func(m Machine, rng *rand.Rand) (description string, undo func() error, err error)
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

// damageFile returns a DamageFault.Damage function that damages a random file of the given part.
func damageFile(part damage.Part) func(Machine, *rand.Rand) (string, func() error, error) {
	return func(m Machine, rng *rand.Rand) (string, func() error, error) {
		return applyDamage(m, rng, func(stopped bool) (description string) {
			m.WithFiles(func(fs vfs.FS, dir string) { description = part.Random(fs, dir, stopped, rng) })
			return description
		})
	}
}

// failReads makes reads fail in half of the files of a random part, until it is undone.
func failReads(m Machine, rng *rand.Rand) (string, func() error, error) {
	description, undo, err := applyDamage(m, rng, func(stopped bool) string {
		part, paths := damage.Parts[rng.IntN(len(damage.Parts))], []string(nil)
		m.WithFiles(func(fs vfs.FS, dir string) { paths = part.Half(fs, dir, stopped, rng) })
		m.FailReads(paths)
		return fmt.Sprintf("read errors in %d %s files", len(paths), part)
	})
	return description, func() error {
		m.FailReads(nil)
		return undo()
	}, err
}

// applyDamage calls corrupt, usually after a checkpoint, and chooses how the server encounters the damage: at startup, in a
// compaction, in a scrub, or whenever a client or another fault needs the file.
func applyDamage(m Machine, rng *rand.Rand, corrupt func(stopped bool) string) (description string, undo func() error, err error) {
	if rng.IntN(4) > 0 {
		_, _ = m.TryCommand("SAVE") // it may be down
	}
	mode := []string{"killed", "killed", "stopped", "compacts", "scrubs", "runs"}[rng.IntN(6)]
	switch mode {
	case "killed":
		m.Kill()
	case "stopped":
		err = m.Stop()
	}
	stopped := mode == "killed" || mode == "stopped"
	description = fmt.Sprintf("%s of %s (%s)", corrupt(stopped), m.Name(), mode)
	switch {
	case stopped && rng.IntN(3) == 0:
		return description, m.Start, err
	case stopped:
		err = errors.Join(err, m.Start())
	case mode == "compacts":
		_, _ = m.TryCommand("COMPACT")
	case mode == "scrubs":
		m.StartScrub()
	}
	return description, noUndo, err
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
			return d.Damage(process{c.Damaged}, s.newRand())
		}
		list = append(list, f, atLeader(f))
	}
	return list
}
