package history

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

const (
	testShards = 4
	cliTimeout = 15 * time.Second // for one larder cluster command
)

// runClusterCommand runs a larder cluster command against the step's last node, which is the last that faults pick as a victim.
func runClusterCommand(c *nodes.Cluster, s Step, command string, args ...string) error {
	through := c.Nodes[s.Nodes[len(s.Nodes)-1]].Addr()
	_, err := c.RunCLI(cliTimeout, append([]string{"cluster", command}, append(args, "--addr", through)...)...)
	return err
}

// migrateSlots migrates a random range of slots to another shard.
func migrateSlots(c *nodes.Cluster, s Step) error {
	report, err := c.Status(cliTimeout, c.Nodes[s.Nodes[len(s.Nodes)-1]])
	if err != nil {
		return err
	}
	rng := s.newRand()
	slot, length := uint16(rng.IntN(16384)), uint16(rng.IntN(2000))
	for _, g := range report.Groups {
		for _, r := range g.Slots {
			if r.From <= slot && slot <= r.To {
				to := 1 + (int(g.Group)+rng.IntN(testShards-1))%testShards
				return runClusterCommand(c, s, "migrate-slots", "--from", strconv.Itoa(int(g.Group)), "--to", strconv.Itoa(to),
					"--slots", fmt.Sprintf("%d-%d", slot, min(r.To, slot+length)))
			}
		}
	}
	return fmt.Errorf("no shard has slot %d", slot)
}

// moveShard moves a replica of a shard from a node that has one to a node that has none.
func moveShard(c *nodes.Cluster, s Step) error {
	r, err := c.Status(cliTimeout, c.Nodes[s.Nodes[len(s.Nodes)-1]])
	if err != nil {
		return err
	}
	rng := s.newRand()
	shard := uint32(1 + rng.IntN(testShards))
	from, to, err := RandomMove(&r, shard, rng)
	if err != nil {
		return err
	}
	return runClusterCommand(c, s, "move-shard", "--shard", strconv.Itoa(int(shard)), "--from", from, "--to", to)
}

// drainNode drains or undrains a node, at random.
func drainNode(c *nodes.Cluster, s Step) error {
	id, err := c.Nodes[s.Nodes[0]].TryCommand("CLUSTER", "MYID")
	if err != nil {
		return err
	}
	return runClusterCommand(c, s, []string{"drain", "undrain"}[s.newRand().IntN(2)], id.Text)
}

// task identifies a running move or migration by its larder cluster flag and ID.
type task struct{ flag, id string }

// pickTask returns a random running move or migration. If there is none, it starts one.
func pickTask(c *nodes.Cluster, s Step) (task, error) {
	for started := false; ; started = true {
		r, err := c.Status(cliTimeout, c.Nodes[s.Nodes[len(s.Nodes)-1]])
		if err != nil {
			return task{}, err
		}
		var all []task
		for _, m := range r.Moves {
			all = append(all, task{"--move", strconv.FormatUint(m.ID, 10)})
		}
		for _, m := range r.Migrations {
			all = append(all, task{"--migration", strconv.FormatUint(m.ID, 10)})
		}
		switch {
		case len(all) > 0:
			return all[s.newRand().IntN(len(all))], nil
		case started:
			return task{}, errors.New("no move or migration is running")
		}
		if err := []func(*nodes.Cluster, Step) error{moveShard, migrateSlots}[s.newRand().IntN(2)](c, s); err != nil {
			return task{}, err
		}
	}
}

// maxTaskAttempts limits the attempts of commandOnTask. Most tasks soon finish, or reach a phase that cannot be interrupted.
const maxTaskAttempts = 5

// commandOnTask runs a larder cluster command, such as pause, on a running move or migration, and returns that task.
func commandOnTask(c *nodes.Cluster, s Step, command string) (t task, err error) {
	for range maxTaskAttempts {
		if t, err = pickTask(c, s); err == nil {
			err = runClusterCommand(c, s, command, t.flag, t.id)
		}
		if err == nil {
			return t, nil
		}
		s.Seed++
	}
	return t, err
}

// pauseTask pauses a move or a migration for the duration of the step. If resuming it fails, Cluster.AwaitSettled resumes it at
// the end of the run.
func pauseTask(c *nodes.Cluster, s Step) error {
	t, err := commandOnTask(c, s, "pause")
	if err != nil {
		return err
	}
	time.Sleep(s.Duration)
	return runClusterCommand(c, s, "resume", t.flag, t.id)
}

// cancelTask cancels a move or a migration.
func cancelTask(c *nodes.Cluster, s Step) error {
	_, err := commandOnTask(c, s, "cancel")
	return err
}

func rebalance(c *nodes.Cluster, s Step) error { return runClusterCommand(c, s, "rebalance") }

// drainTimeout limits how long a node may take to hand over its replicas.
const drainTimeout = 20 * time.Second

// removeNode waits for a healthy cluster, and then drains and removes a node, which rejoins as a new node with an empty disk. If
// the other nodes cannot take its replicas, the node is undrained and stays.
func removeNode(c *nodes.Cluster, s Step) (string, func() error, error) {
	n, through := c.Nodes[s.Nodes[0]], c.Nodes[s.Nodes[1]]
	description := "remove " + n.Name()
	if err := c.AwaitHealthy(); err != nil {
		return description, noUndo, err
	}
	clusterCommand := func(description string, flags ...string) error {
		_, err := c.RunCLI(cliTimeout, append([]string{"cluster", description, n.Addr(), "--addr", through.Addr()}, flags...)...)
		return err
	}
	refused := clusterCommand("drain")
	for deadline := time.Now().Add(drainTimeout); refused == nil; time.Sleep(100 * time.Millisecond) {
		n.SetLeaving(true)
		err := clusterCommand("remove", "--timeout", "0s") // this loop does the waiting
		if err == nil {
			return description + ", which joins again", c.AwaitHealthy, errors.Join(n.Wipe(), n.Start())
		}
		n.SetLeaving(false)
		if time.Now().After(deadline) {
			refused = errors.Join(err, clusterCommand("undrain"))
		}
	}
	return fmt.Sprintf("%s: %v", description, refused), noUndo, nil
}

// startShardedCluster starts four nodes with testShards shards, and enough data that moves take noticeable time.
func startShardedCluster(t *testing.T, o nodes.Options) *nodes.Cluster {
	t.Helper()
	o.Count, o.Replicas = 4, 3
	o.Directives = []string{"--cluster-enabled", "yes", "--shards", strconv.Itoa(testShards)}
	c := startCluster(t, o)
	must(t, c.AwaitSettled())
	for _, n := range c.Nodes { // each writes the keys of the shards that it leads
		retryCommand(t, n, "DEBUG", "POPULATE", "40000", "ballast", "1000")
	}
	return c
}

// moveFaults returns the faults that start, pause and cancel moves and migrations.
func moveFaults() []Fault {
	return []Fault{BackgroundFault("migrate", 30, migrateSlots), BackgroundFault("move", 15, moveShard), BackgroundFault("drain", 4, drainNode),
		BackgroundFault("hold", 6, pauseTask), BackgroundFault("cancel", 6, cancelTask), BackgroundFault("rebalance", 4, rebalance)}
}

// faultsWithMoves returns the available faults, the move faults and node removal.
func faultsWithMoves(c *nodes.Cluster) []Fault {
	return append(append(AvailableFaults(c), moveFaults()...), Fault{Name: "remove", Weight: 2, Exclusive: true, Inject: removeNode})
}

// Slots and replicas move during all other faults. Moves may be rejected or abandoned, but the history must stay linearizable.
func TestHistoryWithMoves(t *testing.T) {
	long.Test(t, "moves slots or replicas of a cluster under load for many seconds")
	t.Parallel()
	c := startShardedCluster(t, nodes.Options{Seed: 1, DiskSize: diskSize, Damage: true})
	runAndCheck(t, &Run{Cluster: c, Layout: ClusterMode, Seed: envUint(t, "LARDER_HISTORY_SEED", 1), Duration: shortRun, Faults: faultsWithMoves(c), Clients: 8}, historyDir("moves"))
}

// TestEveryMove runs each kind of move once on a healthy cluster, which must accept all of them.
func TestEveryMove(t *testing.T) {
	long.Test(t, "moves slots or replicas of a cluster under load for many seconds")
	t.Parallel()
	c := startShardedCluster(t, nodes.Options{Seed: 1, DiskSize: diskSize})
	faults := append(moveFaults(), Fault{Name: "remove", Inject: removeNode})
	var steps []Step
	for i, f := range faults {
		steps = append(steps, Step{At: time.Duration(i+1) * 1200 * time.Millisecond, Duration: time.Second, Fault: f.Name,
			Nodes: []int{i % 4, (i + 1) % 4, (i + 2) % 4, (i + 3) % 4}, Seed: uint64(i)})
	}
	length := steps[len(steps)-1].At + 2*time.Second
	h := runAndCheck(t, &Run{Cluster: c, Layout: ClusterMode, Seed: 1, Duration: length, Faults: faults, Steps: steps, Clients: 8}, historyDir(t.Name()))
	for _, e := range h.Events() {
		if strings.Contains(e.Description, ":") {
			t.Errorf("refused: %s", e.Description)
		}
	}
}

// While slots and replicas move in a healthy cluster, every operation succeeds, or gets a redirect or TRYAGAIN. A round with other
// errors is repeated only if a leader was lost, which can happen on an overloaded machine.
func TestMovesCauseOnlyRedirects(t *testing.T) {
	long.Test(t, "moves slots or replicas of a cluster under load for many seconds")
	c := startShardedCluster(t, nodes.Options{Seed: 1})
	const seed = 1 // its plan has both migrations and moves
	for round := range 3 {
		before := countLostLeaders(t, c)
		h := runAndCheck(t, &Run{Cluster: c, Layout: ClusterMode, Seed: seed, Duration: shortRun / 2, Faults: moveFaults(), Clients: 8,
			Prefix: fmt.Sprintf("r%d-", round)}, historyDir(t.Name()))
		completed := map[string]int{}
		for _, e := range h.Events() {
			name, refusal, _ := strings.Cut(e.Description, ":")
			if refusal == "" {
				completed[name]++
			}
		}
		redirected, others := classifyFailures(h)
		t.Logf("%d redirects, %d other failures, with %v", redirected, len(others), completed)
		if completed["migrate"] == 0 || completed["move"] == 0 || redirected == 0 {
			t.Error("want at least one migration, one move and one redirect")
		}
		if len(others) == 0 {
			return
		}
		if countLostLeaders(t, c) == before {
			t.Fatalf("clients saw failures other than redirects:\n%s", strings.Join(others[:min(len(others), 20)], "\n"))
		}
	}
	t.Error("a leader was lost in every round, although no fault was injected")
}

// classifyFailures returns the number of operations that got a redirect or TRYAGAIN, and descriptions of all other failures except
// WATCH aborts.
func classifyFailures(h *History) (redirected int, others []string) {
	for _, o := range h.Ops() {
		word, _, _ := strings.Cut(o.Error, " ")
		switch {
		case o.Outcome == OK || o.Outcome == Failed && o.Error == watchFailed:
		case o.Outcome == Failed && slices.Contains([]string{"MOVED", "ASK", "TRYAGAIN"}, word):
			redirected++
		default:
			others = append(others, fmt.Sprintf("%v %s %s", o.Call.Round(time.Millisecond), nodeName(o.Node), truncate(o.String())))
		}
	}
	return redirected, others
}

// countLostLeaders counts the heartbeat timeouts and leader step-downs in the nodes' logs.
func countLostLeaders(t *testing.T, c *nodes.Cluster) (n int) {
	t.Helper()
	for _, node := range c.Nodes {
		output, err := os.ReadFile(node.LogPath)
		must(t, err)
		n += strings.Count(string(output), "heartbeat timeout reached, starting election") + strings.Count(string(output), "stepping down")
	}
	return n
}
