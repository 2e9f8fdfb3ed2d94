package history

import (
	"errors"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// survivor is the node that is never killed. The other two take turns at leading.
const survivor = 2

// moveLeadership waits until the cluster is healthy, and makes a node the leader.
func moveLeadership(c *nodes.Cluster, to *nodes.Node) error {
	if err := c.AwaitHealthy(); err != nil {
		return err
	}
	return mustLead(c, to)
}

func mustLead(c *nodes.Cluster, n *nodes.Node) error {
	if !makeLeader(c, n, recoveryTimeout) {
		return fmt.Errorf("%s does not become the leader", n.Name())
	}
	return nil
}

// startSlowly starts a node, and pauses it as soon as its cluster port is open, so that its peers dial it during its start.
func startSlowly(n *nodes.Node) error {
	if err := n.Start(); err != nil {
		return err
	}
	for deadline := time.Now().Add(recoveryTimeout); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		if conn, err := net.DialTimeout("tcp", n.ClusterAddr(), time.Second); err == nil {
			n.Pause()
			time.Sleep(2500 * time.Millisecond) // longer than the interval between a peer's dials
			n.Resume()
			return conn.Close()
		}
	}
	return fmt.Errorf("%s does not open its cluster port", n.Name())
}

// survivorFaults act on the first node of their step. Each leaves the clients some time before the next.
func survivorFaults() []Fault {
	rest := func() error {
		time.Sleep(700 * time.Millisecond)
		return nil
	}
	return []Fault{
		{Name: "lead", Impact: HandsOver, Inject: func(c *nodes.Cluster, s Step) (string, func() error, error) {
			n := c.Nodes[s.Nodes[0]]
			return "hand over to " + n.Name(), rest, moveLeadership(c, n)
		}},
		{Name: "kill-and-lead", Impact: StopsNodes, Inject: func(c *nodes.Cluster, s Step) (string, func() error, error) {
			n := c.Nodes[s.Nodes[0]]
			start := (*nodes.Node).Start
			if s.Seed%2 == 0 {
				start = startSlowly
			}
			n.Kill()
			return "kill the leader " + n.Name() + ", which leads again at once", rest, errors.Join(start(n), mustLead(c, n))
		}},
	}
}

func TestSurvivingFollowerGivesNoErrors(t *testing.T) {
	long.Test(t, "hands over twenty times, and kills ten leaders")
	c := startCluster(t, nodes.Options{Count: 3, Seed: 1, Directives: []string{"--replace-after", "0"}})
	must(t, moveLeadership(c, c.Nodes[0]))
	var steps []Step
	for round := range uint64(10) {
		if round%2 == 0 { // the second kill of a pair meets the links that were opened just after the first
			for _, node := range []int{1, 0, 1, 0} {
				steps = append(steps, Step{At: time.Second, Fault: "lead", Nodes: []int{node}})
			}
		}
		steps = append(steps, Step{At: time.Second, Fault: "kill-and-lead", Nodes: []int{0}, Seed: round})
	}
	r := &Run{Cluster: c, Seed: envUint(t, "LARDER_HISTORY_SEED", 1), Duration: time.Second, Faults: survivorFaults(), Steps: steps,
		Clients: 3, DeepPipelines: true}
	runAndCheck(t, r, historyDir(t.Name()))
	if err := r.shared.CheckNoErrors(survivor); err != nil {
		t.Error(err)
	}
}
