package simulation

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/integration/history"
)

// call sends a request to the node's admin API.
func (n *Node) call(method, path string, body, out any) error {
	api, closeIdle := n.admin()
	defer closeIdle()
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	return api.Call(ctx, method, path, body, out)
}

func (n *Node) status() (r status.Report, err error) {
	return r, n.call(http.MethodGet, "/v1/status", nil, &r)
}

// adminNode returns the node that receives an operation's requests: the one that faults are least likely to hit.
func (c *Cluster) adminNode(s history.Step) *Node { return c.Members[s.Nodes[len(s.Nodes)-1]] }

// migrateSlots migrates a range of slots to another shard.
func migrateSlots(c *Cluster, s history.Step, rng *rand.Rand) error {
	r, err := c.adminNode(s).status()
	if err != nil {
		return err
	}
	slot := uint16(rng.IntN(16384) / c.slotAlignment * c.slotAlignment)
	length := uint16((1+rng.IntN(8000/c.slotAlignment))*c.slotAlignment - 1)
	for _, g := range r.Groups {
		for _, owned := range g.Slots {
			if owned.From <= slot && slot <= owned.To {
				return c.adminNode(s).call(http.MethodPost, "/v1/migrations", admin.StartMigration{From: g.Group, To: otherShard(&r, g.Group, rng),
					Slots: []metadata.Range{{From: slot, To: min(owned.To, slot+length)}}}, nil)
			}
		}
	}
	return fmt.Errorf("no shard has slot %d", slot)
}

// moveReplica moves a replica of a shard from a node that has one to a node that has none.
func moveReplica(c *Cluster, s history.Step, rng *rand.Rand) error {
	r, err := c.adminNode(s).status()
	if err != nil {
		return err
	}
	shard := otherShard(&r, metadata.MetaGroup, rng)
	from, to, err := history.RandomMove(&r, shard, rng)
	if err != nil {
		return err
	}
	return c.adminNode(s).call(http.MethodPost, "/v1/moves",
		admin.StartMove{Shard: shard, From: from, To: to}, nil)
}

// drain drains a node, and undrains it at the end of the step. If the run's shards come and go, it may also merge some.
func drain(c *Cluster, s history.Step, rng *rand.Rand) error {
	n := c.Members[s.Nodes[0]].addr(clientPort)
	keepShards := !c.reshards || rng.IntN(2) == 0
	var err error
	if keepShards {
		err = c.adminNode(s).call(http.MethodPost, admin.NodePath(n, "/drain"), nil, nil)
	} else {
		err = c.adminNode(s).call(http.MethodPost, "/v1/drain", admin.DrainRequest{Nodes: []string{n}}, nil)
	}
	time.Sleep(s.Duration)
	return errors.Join(err, c.adminNode(s).call(http.MethodPost, admin.NodePath(n, "/undrain"), nil, nil))
}

// pickInProgress returns the API path of a random move, migration or reshard. If none is in progress, it starts one.
func pickInProgress(c *Cluster, s history.Step, rng *rand.Rand) (path string, err error) {
	for range 2 {
		r, err := c.adminNode(s).status()
		if err != nil {
			return "", err
		}
		var all []string
		for _, m := range r.Moves {
			all = append(all, "/v1/moves/"+strconv.FormatUint(m.ID, 10))
		}
		for _, m := range r.Migrations {
			all = append(all, "/v1/migrations/"+strconv.FormatUint(m.ID, 10))
		}
		if r.Reshard != nil {
			all = append(all, "/v1/reshard")
		}
		if len(all) > 0 {
			return all[rng.IntN(len(all))], nil
		}
		start := moveReplica
		if rng.IntN(2) == 0 {
			start = migrateSlots
		}
		if err := start(c, s, rng); err != nil {
			return "", err
		}
	}
	return "", errors.New("no move or migration is in progress")
}

// pauseAndResume pauses a move or a migration, and resumes it at the end of the step.
func pauseAndResume(c *Cluster, s history.Step, rng *rand.Rand) error {
	path, err := pickInProgress(c, s, rng)
	if err == nil {
		err = c.adminNode(s).call(http.MethodPost, path+"/pause", nil, nil)
	}
	if err != nil {
		return err
	}
	time.Sleep(s.Duration)
	err = c.adminNode(s).call(http.MethodPost, path+"/resume", nil, nil)
	if err != nil { // all nodes may be down
		c.mu.Lock()
		c.paused = append(c.paused, path)
		c.mu.Unlock()
	}
	return err
}

// resumePending resumes the moves and migrations that pauseAndResume could not, because they keep the cluster from
// settling.
func (c *Cluster) resumePending() {
	c.mu.Lock()
	paths := c.paused
	c.mu.Unlock()
	var failed []string
	for _, path := range paths {
		if err := c.Members[0].call(http.MethodPost, path+"/resume", nil, nil); err != nil && !strings.Contains(err.Error(), "there is no") {
			failed = append(failed, path)
		}
	}
	c.mu.Lock()
	c.paused = append(failed, c.paused[len(paths):]...)
	c.mu.Unlock()
}

// cancelRejectedMigrations cancels the migrations and the reshard whose target is full and cannot evict. As documented, they would wait
// for room.
func (c *Cluster) cancelRejectedMigrations() {
	if !c.hasNodeLimit && !c.reshards {
		return
	}
	status, _ := c.Members[0].status() // it is empty after an error
	if r := status.Reshard; r != nil && (strings.Contains(r.Trouble, "OOM") || strings.Contains(r.Trouble, " lacks ")) {
		_ = c.Members[0].call(http.MethodDelete, "/v1/reshard", nil, nil) // the caller repeats it
	}
	for _, m := range status.Migrations {
		if strings.Contains(m.Trouble, "OOM") {
			_ = c.Members[0].call(http.MethodDelete, "/v1/migrations/"+strconv.FormatUint(m.ID, 10), nil, nil) // the caller repeats it
		}
	}
}

// cancel cancels a move or a migration.
func cancel(c *Cluster, s history.Step, rng *rand.Rand) error {
	path, err := pickInProgress(c, s, rng)
	if err != nil {
		return err
	}
	return c.adminNode(s).call(http.MethodDelete, path, nil, nil)
}

func rebalance(c *Cluster, s history.Step, _ *rand.Rand) error {
	return c.adminNode(s).call(http.MethodPost, "/v1/rebalance", nil, nil)
}

// drainTimeout limits how long remove waits for a node to give up its replicas.
const drainTimeout = 20 * time.Second

// remove drains and removes a node of a healthy cluster. Its machine rejoins as a new node, with an empty disk. If the
// others cannot take its replicas, it stays.
func remove(c *Cluster, s history.Step, _ *rand.Rand) (string, func()) {
	n, via := c.Members[s.Nodes[0]], c.Members[s.Nodes[1]]
	description := "remove " + n.name()
	if !c.requireIntact("before " + n.name() + " is removed") {
		return skipped + " " + description, noUndo
	}
	path := func(rest string) string { return admin.NodePath(n.addr(clientPort), rest) }
	err := via.call(http.MethodPost, path("/drain"), nil, nil)
	for deadline := time.Now().Add(drainTimeout); err == nil; time.Sleep(100 * time.Millisecond) {
		n.leaving.Store(true)
		removeErr := via.call(http.MethodDelete, path(""), nil, nil)
		if removeErr == nil {
			n.wipeAndRejoin(via)
			return description + ", which rejoins", noUndo
		}
		n.leaving.Store(false)
		if time.Now().After(deadline) {
			err = errors.Join(removeErr, via.call(http.MethodPost, path("/undrain"), nil, nil))
		}
	}
	return fmt.Sprintf("%s %s: %v", skipped, description, err), noUndo
}

// wipe erases a node's disk. The cluster must be healthy before and after, because two empty disks would be a lost
// quorum.
func wipe(c *Cluster, s history.Step, _ *rand.Rand) (string, func()) {
	n := c.Members[s.Nodes[0]]
	if err := c.AwaitHealthy(); err != nil {
		c.fail(fmt.Errorf("before %s is wiped: %w", n.name(), err))
		return skipped + " wipe", noUndo
	}
	if c.severalDamaged.Load() && !c.requireIntact("before "+n.name()+" is wiped") {
		return skipped + " wipe", noUndo
	}
	n.wipeAndRejoin(c.Members[s.Nodes[1]])
	return "wipe " + n.name(), func() {
		if err := c.AwaitHealthy(); err != nil {
			c.fail(fmt.Errorf("after %s was wiped: %w", n.name(), err))
		}
	}
}

// wipeAndRejoin kills the server, erases its disk, and starts it as a new node that joins via another member.
func (n *Node) wipeAndRejoin(via *Node) {
	n.Kill()
	n.generation++
	n.disk, n.joinVia = newDisk(vfs.NewCrashableMem(), n.cluster.latency), via
	n.leaving.Store(false)
	n.Start()
}

// awaitRecovery ends all pauses and drains, and waits until the cluster is healthy and a scrub finds no damage.
func (c *Cluster) awaitRecovery() error {
	if c.shards > 1 {
		err := c.eventually("moves and migrations cannot be resumed", func() error {
			c.restartExited()
			return c.resumeAll()
		})
		if err != nil {
			return err
		}
	}
	if err := c.AwaitHealthy(); err != nil {
		return err
	}
	return c.ensureIntact(recoveryTimeout)
}

// resumeAll resumes all paused moves and migrations, and undrains all nodes.
func (c *Cluster) resumeAll() error {
	n := c.Members[0]
	r, err := n.status()
	if err != nil {
		return err
	}
	for _, m := range r.Moves {
		if m.Paused {
			err = errors.Join(err, n.call(http.MethodPost, "/v1/moves/"+strconv.FormatUint(m.ID, 10)+"/resume", nil, nil))
		}
	}
	for _, m := range r.Migrations {
		if m.Paused {
			err = errors.Join(err, n.call(http.MethodPost, "/v1/migrations/"+strconv.FormatUint(m.ID, 10)+"/resume", nil, nil))
		}
	}
	if r.Reshard != nil && r.Reshard.State == "paused" {
		err = errors.Join(err, n.call(http.MethodPost, "/v1/reshard/resume", nil, nil))
	}
	for _, node := range r.Nodes {
		if node.State == metadata.NodeDraining {
			err = errors.Join(err, n.call(http.MethodPost, admin.NodePath(string(node.ID), "/undrain"), nil, nil))
		}
	}
	return err
}
