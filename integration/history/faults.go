package history

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/integration/nodes"
)

// Fault is a way to break a cluster.
type Fault struct {
	Name      string
	Weight    int  // its relative frequency in plans
	Exclusive bool // it must not overlap other faults
	Impact    Impact
	// Requirements on the cluster: network namespaces, private disks and a minimum size.
	NeedsNetwork, NeedsDisks bool
	MinNodes                 int
	NeedsDamage              bool // it needs nodes.Options.Damage
	// Inject applies the fault with the step's parameters. It returns a description and a function that undoes the fault.
	Inject func(c *nodes.Cluster, s Step) (description string, undo func() error, err error)
}

// allFaults returns all faults, whether or not a particular cluster supports them.
func allFaults() []Fault {
	return append([]Fault{
		{Name: "kill", Weight: 6, Impact: StopsNodes, Inject: kill},
		{Name: "pause", Weight: 4, Impact: StopsNodes, Inject: pause},
		{Name: "restart", Weight: 2, Impact: StopsNodes, Inject: restart},
		{Name: "save-kill", Weight: 3, Impact: StopsNodes, Inject: saveAndKill},
		{Name: "clock", Weight: 2, Inject: skewClock},
		{Name: "stall-disk", Weight: 2, Inject: stallDisk},
		{Name: "full-disk", Weight: 1, NeedsDisks: true, Inject: fullDisk},
		{Name: "clients", Weight: 2, NeedsNetwork: true, Inject: clientLinks},
		atLeader(Fault{Name: "kill", Weight: 4, MinNodes: 3, Impact: StopsNodes, Inject: kill}),
		atLeader(Fault{Name: "pause", Weight: 4, MinNodes: 3, Impact: StopsNodes, Inject: pause}),
		atLeader(Fault{Name: "stall-disk", Weight: 2, MinNodes: 3, Inject: stallDisk}),
		{Name: "hand-over", Weight: 4, MinNodes: 3, Impact: StopsNodes, Inject: handOver},
		{Name: "planned-hand-over", Weight: 4, MinNodes: 3, Impact: HandsOver, Inject: plannedHandOver},
		atLeader(Fault{Name: "comeback", Weight: 3, MinNodes: 3, Impact: StopsNodes, Inject: comeback}),
		{Name: "wipe", Weight: 1, Exclusive: true, MinNodes: 3, Inject: wipe},
		{Name: "rolling", Weight: 1, Exclusive: true, MinNodes: 3, Impact: StopsNodes, Inject: rollingRestart},
		{Name: "isolate", Weight: 4, NeedsNetwork: true, MinNodes: 3, Impact: DisturbsLinks, Inject: isolate},
		{Name: "one-way", Weight: 4, NeedsNetwork: true, MinNodes: 3, Impact: DisturbsLinks, Inject: oneWay},
		atLeader(Fault{Name: "isolate", Weight: 4, NeedsNetwork: true, MinNodes: 3, Impact: DisturbsLinks, Inject: isolate}),
		atLeader(Fault{Name: "one-way", Weight: 4, NeedsNetwork: true, MinNodes: 3, Impact: DisturbsLinks, Inject: oneWay}),
		{Name: "bridge", Weight: 3, NeedsNetwork: true, MinNodes: 3, Impact: DisturbsLinks, Inject: bridge},
		{Name: "slow", Weight: 2, NeedsNetwork: true, MinNodes: 3, Impact: DisturbsLinks, Inject: slowLinks},
		{Name: "lossy", Weight: 2, NeedsNetwork: true, MinNodes: 3, Impact: DisturbsLinks, Inject: lossyLinks},
	}, damageFaults()...)
}

// AvailableFaults returns the faults that the cluster supports.
func AvailableFaults(c *nodes.Cluster) []Fault {
	return slices.DeleteFunc(allFaults(), func(f Fault) bool { return f.checkAvailable(c) != nil })
}

// checkAvailable returns an error if the cluster does not support the fault.
func (f Fault) checkAvailable(c *nodes.Cluster) error {
	switch {
	case len(c.Nodes) < f.MinNodes:
		return fmt.Errorf("%s needs %d nodes", f.Name, f.MinNodes)
	case f.NeedsNetwork && c.Net == nil:
		return fmt.Errorf("%s is unavailable: %w", f.Name, c.NetErr)
	case f.NeedsDisks && !c.HasPrivateDisks():
		return fmt.Errorf("%s needs private disks", f.Name)
	case f.NeedsDamage && !c.DamageEnabled():
		return fmt.Errorf("%s needs a cluster that may be damaged", f.Name)
	case strings.HasPrefix(f.Name, readErrors) && !c.CanFailReads():
		return fmt.Errorf("%s needs seccomp filters", f.Name)
	}
	return nil
}

// errNoSuchFault means that a plan names an unknown fault.
var errNoSuchFault = errors.New("unknown fault")

// checkPlan returns an error for the first step whose fault is not available. A partially executed plan would prove nothing.
func checkPlan(c *nodes.Cluster, plan []Step, available []Fault) error {
	all := allFaults()
	for _, s := range plan {
		matches := func(f Fault) bool { return f.Name == s.Fault }
		if slices.ContainsFunc(available, matches) {
			continue
		}
		at := slices.IndexFunc(all, matches)
		if at < 0 {
			return fmt.Errorf("%w: %s", errNoSuchFault, s.Fault)
		}
		if err := all[at].checkAvailable(c); err != nil {
			return err
		}
		return fmt.Errorf("%s is not among the run's faults", s.Fault)
	}
	return nil
}

// atLeader returns a variant of f that targets the current leader, if there is one.
func atLeader(f Fault) Fault {
	do := f.Inject
	f.Name += "-leader"
	f.Inject = func(c *nodes.Cluster, s Step) (string, func() error, error) {
		order := slices.Clone(s.Nodes)
		for i, node := range order {
			if c.Nodes[node].IsLeader() {
				order[0], order[i] = order[i], order[0]
				break
			}
		}
		s.Nodes = order
		description, undo, err := do(c, s)
		return description + " (leader)", undo, err
	}
	return f
}

// BackgroundFault returns a fault that runs do, such as a replica move, concurrently with other faults. Undoing the fault waits
// for do. An error from do is recorded but does not fail the run, because a degraded cluster may reject the request.
func BackgroundFault(name string, weight int, do func(c *nodes.Cluster, s Step) error) Fault {
	return Fault{Name: name, Weight: weight, Inject: func(c *nodes.Cluster, s Step) (string, func() error, error) {
		finished := make(chan error, 1)
		go func() { finished <- do(c, s) }()
		return name, func() error {
			if err := <-finished; err != nil {
				return backgroundError{err}
			}
			return nil
		}, nil
	}}
}

// backgroundError wraps an error from the function of a BackgroundFault.
type backgroundError struct{ error }

// victims returns a prefix of the step's nodes: usually one node, sometimes several or all.
func victims(c *nodes.Cluster, s Step) (chosen []*nodes.Node, names string) {
	n := 1
	if s.newRand().IntN(4) == 0 {
		n = 1 + s.newRand().IntN(len(s.Nodes))
	}
	var all []string
	for _, i := range s.Nodes[:n] {
		chosen = append(chosen, c.Nodes[i])
		all = append(all, c.Nodes[i].Name())
	}
	return chosen, strings.Join(all, " ")
}

// forEachNode calls do for each node and joins the errors.
func forEachNode(chosen []*nodes.Node, do func(*nodes.Node) error) error {
	var err error
	for _, n := range chosen {
		err = errors.Join(err, do(n))
	}
	return err
}

func kill(c *nodes.Cluster, s Step) (string, func() error, error) {
	chosen, names := victims(c, s)
	for _, n := range chosen {
		n.Kill()
	}
	return "kill " + names, func() error { return forEachNode(chosen, (*nodes.Node).Start) }, nil
}

func pause(c *nodes.Cluster, s Step) (string, func() error, error) {
	chosen, names := victims(c, s)
	for _, n := range chosen {
		n.Pause()
	}
	return "pause " + names, func() error {
		for _, n := range chosen {
			n.Resume()
		}
		return nil
	}, nil
}

func restart(c *nodes.Cluster, s Step) (string, func() error, error) {
	chosen, names := victims(c, s)
	return "stop " + names, func() error { return forEachNode(chosen, (*nodes.Node).Start) }, forEachNode(chosen, (*nodes.Node).Stop)
}

// handOver transfers leadership to a node that was just killed or paused, and again when the node is back but lags.
func handOver(c *nodes.Cluster, s Step) (string, func() error, error) {
	n, rng := c.Nodes[s.Nodes[0]], s.newRand()
	description, suspend, revive := "killed", n.Kill, n.Start
	if rng.IntN(2) == 0 {
		description, suspend, revive = "paused", n.Pause, func() error { n.Resume(); return nil }
	}
	suspend()
	time.Sleep(time.Duration(rng.IntN(300)) * time.Millisecond)
	requestHandOver(c, n)
	return "hand over to " + n.Name() + ", which is " + description, func() error {
		err := revive()
		_, _ = n.TryCommand("CLUSTER", "FAILOVER") // rejected outside cluster mode
		return err
	}, nil
}

// requestHandOver asks the leader to hand over to a node. The request may be rejected, and always is in cluster mode.
func requestHandOver(c *nodes.Cluster, to *nodes.Node) {
	host, port, _ := net.SplitHostPort(to.Addr()) // the address is valid
	for _, n := range c.Nodes {
		if n != to && n.IsLeader() {
			_, _ = n.TryCommand("FAILOVER", "TO", host, port)
		}
	}
}

// makeLeader requests handovers to a node until it leads, and reports whether it does within the timeout.
func makeLeader(c *nodes.Cluster, n *nodes.Node, timeout time.Duration) bool {
	for deadline := time.Now().Add(timeout); !n.IsLeader(); time.Sleep(retryDelay) {
		if time.Now().After(deadline) {
			return false
		}
		requestHandOver(c, n)
	}
	return true
}

// plannedHandOver transfers leadership to a follower, without any failure.
func plannedHandOver(c *nodes.Cluster, s Step) (string, func() error, error) {
	n := c.Nodes[s.Nodes[0]]
	if n.IsLeader() {
		n = c.Nodes[s.Nodes[1]]
	}
	requestHandOver(c, n)
	return "planned handover to " + n.Name(), noUndo, nil
}

// comeback kills a node, restarts it at once, and makes it the leader as soon as possible.
func comeback(c *nodes.Cluster, s Step) (string, func() error, error) {
	n := c.Nodes[s.Nodes[0]]
	n.Kill()
	err := n.Start()
	leads := err == nil && makeLeader(c, n, s.Duration)
	return fmt.Sprintf("kill and restart %s, which leads again: %t", n.Name(), leads), noUndo, err
}

// saveAndKill kills nodes a few milliseconds after a checkpoint has begun.
func saveAndKill(c *nodes.Cluster, s Step) (string, func() error, error) {
	chosen, names := victims(c, s)
	for _, n := range chosen {
		_, _ = n.TryCommand("BGSAVE") // it may be down
	}
	time.Sleep(time.Duration(s.newRand().IntN(50)) * time.Millisecond)
	for _, n := range chosen {
		n.Kill()
	}
	return "save and kill " + names, func() error { return forEachNode(chosen, (*nodes.Node).Start) }, nil
}

// skewClock shifts a node's clock by up to an hour and makes it run fast or slow.
func skewClock(c *nodes.Cluster, s Step) (string, func() error, error) {
	n, rng := c.Nodes[s.Nodes[0]], s.newRand()
	shift := []int64{100, 1000, 60_000, 3_600_000}[rng.IntN(4)] * int64(1-2*rng.IntN(2))
	skew := rng.Int64N(200_000) - 100_000
	set := func(shift, skew int64) {
		_, _ = n.TryCommand("DEBUG", "LARDER-CLOCK", strconv.FormatInt(shift, 10), strconv.FormatInt(skew, 10)) // it may be down
	}
	set(shift, skew)
	return fmt.Sprintf("clock of %s %+d ms %+d ppm", n.Name(), shift, skew), func() error {
		set(0, 0)
		return nil
	}, nil
}

// stallDisk blocks a node's log writes. The stall ends automatically, because it also blocks a node that is shutting down.
func stallDisk(c *nodes.Cluster, s Step) (string, func() error, error) {
	n := c.Nodes[s.Nodes[0]]
	set := func(d time.Duration) {
		_, _ = n.TryCommand("DEBUG", "LARDER-DISK", strconv.FormatInt(d.Milliseconds(), 10)) // it may be down
	}
	set(s.Duration)
	return "the disk of " + n.Name() + " is stalled", func() error {
		set(0)
		return nil
	}, nil
}

func fullDisk(c *nodes.Cluster, s Step) (string, func() error, error) {
	n := c.Nodes[s.Nodes[0]]
	return "full disk of " + n.Name(), n.FreeDisk, n.FillDisk()
}

// wipe erases a node's disk. It waits for a healthy cluster before and after, because losing two disks would lose the majority.
func wipe(c *nodes.Cluster, s Step) (string, func() error, error) {
	n := c.Nodes[s.Nodes[0]]
	if err := c.AwaitHealthy(); err != nil {
		return "wipe " + n.Name(), noUndo, err
	}
	return "wipe " + n.Name(), func() error { return errors.Join(n.Start(), c.AwaitHealthy()) }, n.Wipe()
}

func noUndo() error { return nil }

func rollingRestart(c *nodes.Cluster, s Step) (string, func() error, error) {
	var err error
	for _, i := range s.Nodes {
		err = errors.Join(err, c.Nodes[i].Stop(), c.Nodes[i].Start(), c.AwaitHealthy())
	}
	return "rolling restart", noUndo, err
}

// setLinks sets the state of the given links, each a (from, to) pair, and returns a function that resets them.
func setLinks(c *nodes.Cluster, links [][2]int, state nodes.LinkState) (undo func() error) {
	for _, link := range links {
		c.Net.Set(link[0], link[1], state)
	}
	return func() error {
		for _, link := range links {
			c.Net.Set(link[0], link[1], nodes.LinkState{})
		}
		return nil
	}
}

// linksOf returns the links between victim and others: outgoing, incoming or both.
func linksOf(victim int, others []int, out, in bool) (all [][2]int) {
	for _, other := range others {
		if out {
			all = append(all, [2]int{victim, other})
		}
		if in {
			all = append(all, [2]int{other, victim})
		}
	}
	return all
}

// isolate partitions a node from the others. Clients still reach it.
func isolate(c *nodes.Cluster, s Step) (string, func() error, error) {
	return "isolate " + nodeName(s.Nodes[0]), setLinks(c, linksOf(s.Nodes[0], s.Nodes[1:], true, true), nodes.LinkState{Cut: true}), nil
}

// oneWay drops a node's outgoing ("mute") or incoming ("deaf") traffic with one or all other nodes.
func oneWay(c *nodes.Cluster, s Step) (string, func() error, error) {
	rng := s.newRand()
	others, description := s.Nodes[1:], []string{"mute", "deaf"}[rng.IntN(2)]
	if rng.IntN(2) == 0 {
		others = others[:1]
	}
	description = nodeName(s.Nodes[0]) + " is " + description + " to"
	for _, other := range others {
		description += " " + nodeName(other)
	}
	mute := strings.Contains(description, "mute")
	return description, setLinks(c, linksOf(s.Nodes[0], others, mute, !mute), nodes.LinkState{Cut: true}), nil
}

// bridge partitions two nodes from each other. Both still reach the others.
func bridge(c *nodes.Cluster, s Step) (string, func() error, error) {
	return fmt.Sprintf("%s and %s do not reach each other", nodeName(s.Nodes[0]), nodeName(s.Nodes[1])),
		setLinks(c, linksOf(s.Nodes[0], s.Nodes[1:2], true, true), nodes.LinkState{Cut: true}), nil
}

// slowLinks delays the traffic between a node and the others.
func slowLinks(c *nodes.Cluster, s Step) (string, func() error, error) {
	state := nodes.LinkState{Delay: time.Duration(s.newRand().IntN(100)) * time.Millisecond, Jitter: 20 * time.Millisecond}
	return fmt.Sprintf("%v of delay from and to %s", state.Delay, nodeName(s.Nodes[0])), setLinks(c, linksOf(s.Nodes[0], s.Nodes[1:], true, true), state), nil
}

// lossyLinks drops some of the traffic between a node and the others.
func lossyLinks(c *nodes.Cluster, s Step) (string, func() error, error) {
	state := nodes.LinkState{Loss: 0.02 + 0.3*s.newRand().Float64()}
	return fmt.Sprintf("%.0f %% of frames lost from and to %s", 100*state.Loss, nodeName(s.Nodes[0])), setLinks(c, linksOf(s.Nodes[0], s.Nodes[1:], true, true), state), nil
}

// clientLinks cuts, delays or drops the traffic between the clients and a node, in one direction.
func clientLinks(c *nodes.Cluster, s Step) (string, func() error, error) {
	rng := s.newRand()
	link := [2]int{nodes.ClientHost, s.Nodes[0]}
	state := []nodes.LinkState{{Cut: true}, {Loss: 0.2}, {Delay: 30 * time.Millisecond, Jitter: 30 * time.Millisecond}}[rng.IntN(3)]
	description := "from clients to "
	if rng.IntN(2) == 0 {
		slices.Reverse(link[:])
		description = "to clients from "
	}
	return fmt.Sprintf("%s%s: %+v", description, nodeName(s.Nodes[0]), state), setLinks(c, [][2]int{link}, state), nil
}
