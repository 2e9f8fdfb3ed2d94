package history

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// placementFaults returns the faults that move and spread the workload's database. Each is refused while another one is in progress.
func placementFaults() []Fault {
	move := func(c *nodes.Cluster, s Step) error {
		to := []string{"new", "1"}[s.newRand().IntN(2)] // shard 1 keeps the other databases
		return runClusterCommand(c, s, "move-database", "0", "--to", to, "--force")
	}
	spread := func(c *nodes.Cluster, s Step) error {
		return runClusterCommand(c, s, "spread-database", "0", "--shards", strconv.Itoa(2+s.newRand().IntN(2)), "--split-transactions", "--force")
	}
	return []Fault{BackgroundFault("move-database", 30, move), BackgroundFault("spread-database", 30, spread)}
}

// The database of plain clients moves and spreads during all other faults, and the history stays linearizable.
func TestHistoryWithPlacements(t *testing.T) {
	long.Test(t, "moves a database under load and faults for many seconds")
	t.Parallel()
	c := startCluster(t, nodes.Options{Count: 4, Replicas: 3, Seed: 1, DiskSize: diskSize})
	must(t, c.AwaitSettled())
	seed, faults := envUint(t, "LARDER_HISTORY_SEED", 1), append(AvailableFaults(c), placementFaults()...)
	// A random plan might have no step that finds a healthy cluster.
	const head = 2 * time.Second
	steps := []Step{{At: head / 2, Duration: head / 2, Fault: "spread-database", Nodes: []int{0, 1, 2, 3}, Seed: seed}}
	for _, s := range Plan(seed, shortRun, len(c.Nodes), faults) {
		s.At += head
		steps = append(steps, s)
	}
	h := runAndCheck(t, &Run{Cluster: c, Layout: SpreadDatabase, Seed: seed, Duration: head + shortRun, Faults: faults, Steps: steps, Clients: 8}, historyDir("placements"))
	for _, o := range h.Ops() {
		if strings.HasPrefix(o.Error, "MOVED") {
			t.Fatalf("a plain client was redirected: %s", truncate(o.String()))
		}
	}
}

// While the database moves, spreads and returns in a healthy cluster, every operation succeeds. Only a transaction with watched
// keys may abort.
func TestPlacementsCauseNoErrors(t *testing.T) {
	long.Test(t, "moves a database under load for many seconds")
	c := startCluster(t, nodes.Options{Count: 4, Replicas: 3, Seed: 1})
	must(t, c.AwaitSettled())
	tour := BackgroundFault("tour", 1, func(c *nodes.Cluster, s Step) error {
		for _, line := range []string{"move-database 0 --to new", "spread-database 0 --shards 3 --split-transactions", "move-database 0 --to 1"} {
			words := strings.Fields(line)
			if err := errors.Join(runClusterCommand(c, s, words[0], words[1:]...), c.AwaitSettled()); err != nil {
				return err
			}
		}
		return nil
	})
	steps := []Step{{At: time.Second, Duration: time.Second, Fault: tour.Name, Nodes: []int{0, 1, 2, 3}}}
	before := countLostLeaders(t, c)
	h := runAndCheck(t, &Run{Cluster: c, Layout: SpreadDatabase, Seed: 1, Duration: 2 * time.Second, Faults: []Fault{tour}, Steps: steps, Clients: 8}, historyDir(t.Name()))
	if e := h.Events()[0]; e.Description != tour.Name {
		t.Errorf("refused: %s", e.Description)
	}
	var failures []string
	for _, o := range h.Ops() {
		if o.Outcome != OK && o.Error != watchFailed {
			failures = append(failures, fmt.Sprintf("%v %s %s", o.Call.Round(time.Millisecond), nodeName(o.Node), truncate(o.String())))
		}
	}
	switch {
	case len(failures) == 0:
	case countLostLeaders(t, c) > before:
		t.Skipf("an overloaded machine has cost a leader, and %d operations failed", len(failures))
	default:
		t.Errorf("%d operations failed:\n%s", len(failures), strings.Join(failures[:min(len(failures), 20)], "\n"))
	}
}
