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

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/integration/history"
	"github.com/larder-db/larder/integration/nodes"
)

// dataDir is the node's current data directory.
func (n *Node) dataDir() string { return filepath.Join(n.dir, strconv.Itoa(n.generation)) }

// damageFaults are history.DamageFaults for simulated nodes. As on real processes, one node at a time is damaged.
func damageFaults() (list []fault) {
	for _, d := range history.DamageFaults() {
		f := fault{Fault: d.Fault, do: func(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
			if n := c.Members[s.Nodes[0]]; c.damaged == nil || c.damaged != n && c.awaitIntact(history.ScrubTimeout) == nil {
				c.damaged = n
			}
			what, undo, _ := d.Damage(machine{c.damaged}, rng) // no method of machine fails
			return what, func() {
				_ = undo()
				c.restartExited()
			}
		}}
		list = append(list, f, atLeader(f))
	}
	return list
}

// restartExited restarts the damaged node if it has exited because of its log, as a service manager would.
func (c *Cluster) restartExited() {
	if n := c.damaged; n != nil && n.up && n.process.lostLog.Load() {
		n.Kill()
		n.Start()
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

// scrubPollInterval is how often awaitIntact checks the cluster.
const scrubPollInterval = 100 * time.Millisecond

// awaitIntact repeats scrubs until one finds nothing in a cluster that is whole.
func (c *Cluster) awaitIntact(patience time.Duration) error {
	for deadline := time.Now().Add(patience); ; time.Sleep(scrubPollInterval) {
		c.restartExited()
		err := errors.New("a node is down, or its reads fail")
		if !slices.ContainsFunc(c.Members, func(n *Node) bool { return !n.up || len(n.disk.unreadablePaths()) > 0 }) {
			err = c.scrub(deadline)
		}
		if err == nil {
			c.damaged = nil
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("the cluster is not intact after %v: %w", patience, err)
		}
	}
}

// scrub runs a scrub, and returns an error unless it has covered all nodes and found nothing.
func (c *Cluster) scrub(deadline time.Time) error {
	through, begun := c.Members[0], time.Now().UnixMilli()
	var started cluster.ScrubStarted
	if err := through.call(http.MethodPost, "/v1/scrub", nil, &started); err != nil || len(started.Skipped) > 0 {
		return errors.Join(fmt.Errorf("the scrub has not started on %v", started.Skipped), err)
	}
	for {
		time.Sleep(scrubPollInterval)
		r, err := through.status()
		if err != nil {
			return err
		}
		if slices.ContainsFunc(r.Nodes, func(n cluster.NodeReport) bool { return n.Scrub != nil && n.Scrub.Requested }) && time.Now().Before(deadline) {
			continue
		}
		for _, n := range r.Nodes {
			if s := n.Scrub; s == nil || s.Requested || s.Verified < begun || s.DamagedFiles > 0 || s.Mismatches > 0 || s.Problem != "" {
				return fmt.Errorf("the scrub of %s: %+v", n.ID, s)
			}
		}
		return nodes.CheckReplicas(&r)
	}
}
