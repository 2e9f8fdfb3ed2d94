package history

import (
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
		return runClusterCommand(c, s, "move-database", "0", "--to", to)
	}
	spread := func(c *nodes.Cluster, s Step) error {
		return runClusterCommand(c, s, "spread-database", "0", "--shards", strconv.Itoa(2+s.newRand().IntN(2)))
	}
	return []Fault{BackgroundFault("move-database", 30, move), BackgroundFault("spread-database", 30, spread)}
}

// The database of plain clients moves and spreads during all other faults, and the history stays linearizable.
func TestHistoryWithPlacements(t *testing.T) {
	long.Test(t, "moves a database under load and faults for many seconds")
	t.Parallel()
	c := nodes.Start(t, nodes.Options{Binary: larderBinary(), Count: 4, Replicas: 3, Seed: 1, DiskSize: diskSize, Failover: true})
	must(t, c.AwaitSettled())
	seed, faults := envUint(t, "LARDER_HISTORY_SEED", 1), append(AvailableFaults(c), placementFaults()...)
	// A random plan might have no step that finds a healthy cluster.
	const head = 2 * time.Second
	steps := []Step{{At: head / 2, Duration: head / 2, Fault: "spread-database", Nodes: []int{0, 1, 2, 3}, Seed: seed}}
	for _, s := range Plan(seed, shortRun, len(c.Nodes), faults) {
		s.At += head
		steps = append(steps, s)
	}
	h := runAndCheck(t, &Run{Cluster: c, Seed: seed, Duration: head + shortRun, Faults: faults, Steps: steps, Clients: 8}, historyDir("placements"))
	for _, o := range h.Ops() {
		if strings.HasPrefix(o.Error, "MOVED") {
			t.Fatalf("a plain client was redirected: %s", truncate(o.String()))
		}
	}
}
