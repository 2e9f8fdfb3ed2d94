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

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/integration/history"
)

// moves are what administrators ask of a cluster with several shards, whether it is well or not.
func moves() []fault {
	return []fault{
		{Fault: history.Fault{Name: "migrate", Weight: 20}, order: migrateSlots},
		{Fault: history.Fault{Name: "move", Weight: 12}, order: moveReplica},
		{Fault: history.Fault{Name: "drain", Weight: 4}, order: drain},
		{Fault: history.Fault{Name: "hold", Weight: 4}, order: pauseAndResume},
		{Fault: history.Fault{Name: "cancel", Weight: 4}, order: cancel},
		{Fault: history.Fault{Name: "rebalance", Weight: 2}, order: rebalance},
		{Fault: history.Fault{Name: "remove", Weight: 3, Exclusive: true}, do: remove},
	}
}

// call asks something of the cluster by way of the node's admin API.
func (n *Node) call(method, path string, body, out any) error {
	api, end := n.admin()
	defer end()
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	return api.Call(ctx, method, path, body, out)
}

func (n *Node) status() (r cluster.Report, err error) {
	return r, n.call(http.MethodGet, "/v1/status", nil, &r)
}

// adminNode is the node by way of which orders are given: the one that faults take last.
func (c *Cluster) adminNode(s history.Step) *Node { return c.Members[s.Nodes[len(s.Nodes)-1]] }

// migrateSlots moves a run of slots from the shard that has them to another.
func migrateSlots(c *Cluster, s history.Step, rng *rand.Rand) error {
	r, err := c.adminNode(s).status()
	if err != nil {
		return err
	}
	slot, length := uint16(rng.IntN(16384)), uint16(rng.IntN(8000))
	for _, g := range r.Groups {
		for _, owned := range g.Slots {
			if owned.From <= slot && slot <= owned.To {
				to := 1 + (int(g.Group)+rng.IntN(c.shards-1))%c.shards
				return c.adminNode(s).call(http.MethodPost, "/v1/migrations", cluster.StartMigration{From: g.Group, To: uint32(to),
					Slots: []cluster.Range{{From: slot, To: min(owned.To, slot+length)}}}, nil)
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
	shard := uint32(1 + rng.IntN(c.shards))
	from, to, err := history.RandomMove(&r, shard, rng)
	if err != nil {
		return err
	}
	return c.adminNode(s).call(http.MethodPost, "/v1/moves",
		cluster.StartMove{Shard: shard, From: from, To: to}, nil)
}

// drain has a node's replicas moved to others, and takes it into use again when the step ends.
func drain(c *Cluster, s history.Step, _ *rand.Rand) error {
	n := c.Members[s.Nodes[0]].addr(clientPort)
	err := c.adminNode(s).call(http.MethodPost, cluster.NodePath(n, "/drain"), nil, nil)
	time.Sleep(s.Duration)
	return errors.Join(err, c.adminNode(s).call(http.MethodPost, cluster.NodePath(n, "/undrain"), nil, nil))
}

// pickInProgress chooses one of the moves and migrations that are under way, by its path. If there is none, it begins one.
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
		if len(all) > 0 {
			return all[rng.IntN(len(all))], nil
		}
		begin := moveReplica
		if rng.IntN(2) == 0 {
			begin = migrateSlots
		}
		if err := begin(c, s, rng); err != nil {
			return "", err
		}
	}
	return "", errors.New("nothing is under way")
}

// pauseAndResume pauses a move or a migration, and has it go on when the step ends.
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
	if err != nil { // all nodes may be down, and start only after this step
		c.mu.Lock()
		c.paused = append(c.paused, path)
		c.mu.Unlock()
	}
	return err
}

// resumePending has moves and migrations go on that hold could not resume: a cluster with something paused is never whole.
func (c *Cluster) resumePending() {
	c.mu.Lock()
	paths := c.paused
	c.mu.Unlock()
	var left []string
	for _, path := range paths {
		if err := c.Members[0].call(http.MethodPost, path+"/resume", nil, nil); err != nil && !strings.Contains(err.Error(), "there is no") {
			left = append(left, path)
		}
	}
	c.mu.Lock()
	c.paused = append(left, c.paused[len(paths):]...)
	c.mu.Unlock()
}

// cancel takes a move or a migration back.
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

// drainTimeout bounds how long a node may take to hand on all that it has.
const drainTimeout = 20 * time.Second

// remove drains a node of a cluster that is whole and takes it out. Its machine comes back with an empty disk, as a new node. Where the
// others cannot take what it has, it stays.
func remove(c *Cluster, s history.Step, _ *rand.Rand) (string, func()) {
	n, through := c.Members[s.Nodes[0]], c.Members[s.Nodes[1]]
	what := "remove " + n.name()
	if err := c.AwaitHealthy(); err != nil {
		c.fail(fmt.Errorf("before %s is removed: %w", n.name(), err))
		return what, noUndo
	}
	path := func(rest string) string { return cluster.NodePath(n.addr(clientPort), rest) }
	err := through.call(http.MethodPost, path("/drain"), nil, nil)
	for deadline := time.Now().Add(drainTimeout); err == nil; time.Sleep(100 * time.Millisecond) {
		n.leaving.Store(true)
		refused := through.call(http.MethodDelete, path(""), nil, nil)
		if refused == nil {
			n.wipeAndRejoin(through)
			return what + ", which joins again", noUndo
		}
		n.leaving.Store(false)
		if time.Now().After(deadline) {
			err = errors.Join(refused, through.call(http.MethodPost, path("/undrain"), nil, nil))
		}
	}
	return fmt.Sprintf("%s: %v", what, err), noUndo
}

// wipe empties a disk, of a cluster that is whole before and after: more than one at a time would be a lost majority.
func wipe(c *Cluster, s history.Step, _ *rand.Rand) (string, func()) {
	n := c.Members[s.Nodes[0]]
	if err := c.AwaitHealthy(); err != nil {
		c.fail(fmt.Errorf("before %s is wiped: %w", n.name(), err))
		return "wipe " + n.name(), noUndo
	}
	n.wipeAndRejoin(c.Members[s.Nodes[1]])
	return "wipe " + n.name(), func() {
		if err := c.AwaitHealthy(); err != nil {
			c.fail(fmt.Errorf("after %s was wiped: %w", n.name(), err))
		}
	}
}

// wipeAndRejoin ends the server and empties its disk. It starts again as a new node, which joins by way of a member.
func (n *Node) wipeAndRejoin(by *Node) {
	n.Kill()
	n.generation++
	n.disk, n.joinVia = newDisk(vfs.NewCrashableMem(), n.cluster.latency), by
	n.leaving.Store(false)
	n.Start()
}

// resumeAll has all moves and migrations go on that are paused, and all nodes take part.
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
	for _, node := range r.Nodes {
		if node.State == cluster.NodeDraining {
			err = errors.Join(err, n.call(http.MethodPost, cluster.NodePath(string(node.ID), "/undrain"), nil, nil))
		}
	}
	return err
}
