package simulation

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/integration/history"
	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/sys/fsutil"
)

// dataDir is the node's current data directory.
func (n *Node) dataDir() string { return filepath.Join(n.dir, strconv.Itoa(n.generation)) }

// damageOneNode returns the history.DamageFault with the given name. It may destroy any records, so it hits the same node
// until a scrub finds nothing.
func damageOneNode(name string) clusterFault {
	faults := history.DamageFaults()
	d := faults[slices.IndexFunc(faults, func(d history.DamageFault) bool { return d.Name == name })]
	return func(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
		if n := c.Members[s.Nodes[0]]; c.damaged != n && c.ensureIntact(history.ScrubTimeout) == nil {
			c.damaged = n
		}
		if c.damaged == nil {
			return skipped + " " + name + ": other damage is not repaired yet", noUndo
		}
		if c.reshards { // a node that has lost the only log of a shard refuses to start
			if status, _ := c.adminNode(s).status(); slices.ContainsFunc(status.Groups, isNewShard) {
				return skipped + " " + name + ": a new shard has only one voter", noUndo
			}
		}
		c.damaged.disk.readError.Store(pick(rng, fsutil.MediaErrors...))
		description, undo, _ := d.Damage(machine{c.damaged}, rng) // no method of machine fails
		return description, func() {
			_ = undo()
			c.restartExited()
		}
	}
}

// restartExited restarts the damaged nodes that have exited because of the damage, as a service manager would.
func (c *Cluster) restartExited() {
	for _, n := range c.Members {
		if (n == c.damaged || c.severalDamaged.Load()) && n.up && n.process.metDamage.Load() {
			n.Kill()
			n.Start()
		}
	}
}

// machine is a node as a history.Machine.
type machine struct{ *Node }

func (m machine) Name() string { return m.name() }

func (m machine) Start() error {
	m.Node.Start()
	return nil
}

func (m machine) Stop() error {
	m.Node.Stop()
	return nil
}

func (m machine) TryCommand(args ...string) (nodes.Reply, error) { return m.Command(args...) }

func (m machine) StartScrub() { _ = m.call(http.MethodPost, "/v1/scrub", nil, nil) }

func (m machine) WithFiles(use func(vfs.FS, string)) {
	m.disk.links.Lock()
	defer m.disk.links.Unlock()
	use(m.disk.files, m.dataDir())
}

func (m machine) FailReads(paths []string) { m.disk.unreadable.Store(&paths) }

func startScrub(c *Cluster, s history.Step, _ *rand.Rand) error {
	return c.adminNode(s).call(http.MethodPost, "/v1/scrub", nil, nil)
}

// ensureIntact is awaitIntact for a cluster that may be damaged, and otherwise does nothing.
func (c *Cluster) ensureIntact(timeout time.Duration) error {
	if c.damaged == nil && !c.severalDamaged.Load() {
		return nil
	}
	return c.awaitIntact(timeout)
}

// requireIntact waits until the cluster is healthy and intact, and reports whether it is. Otherwise the run fails.
func (c *Cluster) requireIntact(when string) bool {
	err := c.AwaitHealthy()
	if err == nil {
		err = c.ensureIntact(recoveryTimeout)
	}
	if err != nil {
		c.fail(fmt.Errorf("%s: %w", when, err))
	}
	return err == nil
}

// awaitIntact repeats scrubs until one covers all nodes and finds nothing.
func (c *Cluster) awaitIntact(timeout time.Duration) error {
	for deadline := time.Now().Add(timeout); ; time.Sleep(pollInterval) {
		c.restartExited()
		err := errors.New("a node is down, or its reads fail")
		if !slices.ContainsFunc(c.Members, func(n *Node) bool { return !n.up || len(n.disk.unreadablePaths()) > 0 }) {
			err = c.scrub(deadline)
		}
		if err == nil {
			c.damaged = nil
			c.severalDamaged.Store(false)
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("the cluster is not intact after %v: %w", timeout, err)
		}
	}
}

// scrub runs a scrub, and returns an error unless it has covered all nodes and found nothing.
func (c *Cluster) scrub(deadline time.Time) error {
	via, start := c.Members[0], time.Now().UnixMilli()
	var started admin.ScrubStarted
	if err := via.call(http.MethodPost, "/v1/scrub", nil, &started); err != nil || len(started.Skipped) > 0 {
		return errors.Join(fmt.Errorf("the scrub has not started on %v", started.Skipped), err)
	}
	for {
		time.Sleep(pollInterval)
		r, err := via.status()
		if err != nil {
			return err
		}
		if slices.ContainsFunc(r.Nodes, func(n status.NodeReport) bool { return n.Scrub != nil && n.Scrub.Requested }) && time.Now().Before(deadline) {
			continue
		}
		for _, n := range r.Nodes {
			if s := n.Scrub; s == nil || s.Requested || s.Verified < start || s.DamagedFiles > 0 || s.Mismatches > 0 || s.Problem != "" {
				return fmt.Errorf("the scrub of %s: %+v", n.ID, s)
			}
		}
		return nodes.CheckReplicas(&r)
	}
}
