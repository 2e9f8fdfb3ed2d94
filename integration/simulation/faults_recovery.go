package simulation

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/integration/history"
)

// recoveryNodes is the size of a cluster whose meta group survives the loss of two nodes.
const recoveryNodes = 5

// recoveryFeatures are the faults that call recoverShards.
var recoveryFeatures = []string{"recover-shard", "recover-database"}

// recoverShards kills two voters of a shard, recovers the shards that this stops, and lets both nodes return with their data. The
// second one dies when the third voter has caught up, so no acknowledged write may be lost, and the workloads' checks apply.
func recoverShards(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	if !c.requireIntact("before shards are recovered") {
		return skipped + " recovery", noUndo
	}
	report, err := c.adminNode(s).status()
	if err != nil {
		return fmt.Sprintf("%s recovery: %v", skipped, err), noUndo
	}
	shard := otherShard(&report, metadata.MetaGroup, rng)
	lost := c.votersOf(&report, shard)
	if len(lost) < 3 {
		return fmt.Sprintf("%s recovery: shard %d has too few voters", skipped, shard), noUndo
	}
	rng.Shuffle(len(lost), func(i, j int) { lost[i], lost[j] = lost[j], lost[i] })
	via, lost := lost[2], lost[:2]
	restart := func() { each(lost, (*Node).Start) }
	description := fmt.Sprintf("recovery without %s and %s", lost[0].name(), lost[1].name())

	if rng.IntN(2) == 0 { // with a checkpoint of the metadata, a starting node opens its shards at once
		c.compact()
	}
	lost[0].Kill()
	var plan status.RecoveryPlan
	if err = via.awaitCaughtUp(); err == nil {
		lost[1].Kill()
		time.Sleep(time.Second + randomDuration(rng, 2*time.Second))
		// A new shard may lose its only voter.
		plan, err = via.recoverShards(status.RecoverRequest{All: true, FromBackup: true, Empty: true, AcceptDataLoss: true})
	}
	if err != nil || len(plan.Shards) == 0 {
		return fmt.Sprintf("%s %s: %v", skipped, description, err), restart
	}
	founder := c.Members[c.NodeIndex(plan.Shards[0].Client)]
	if rng.IntN(3) == 0 {
		time.Sleep(randomDuration(rng, 2500*time.Millisecond))
		founder.crash(pick(rng, 0, 50, 100), rng.Uint64())
		founder.Start()
		description += ", and a power failure of " + founder.name()
	}
	if err := via.awaitRecoveries(); err != nil {
		c.fail(err)
	}
	recovered := time.Now()
	return description, func() {
		heal, _ := via.withholdMetadata(lost) // the nodes return in any case
		restart()
		time.Sleep(2 * time.Second)
		heal()
		if err := errors.Join(c.AwaitHealthy(), checkOldGroupsAreFenced(c.Members, &plan, recovered)); err != nil {
			c.fail(fmt.Errorf("after the %s: %w", description, err))
		}
	}
}

// withholdMetadata cuts the links between some nodes and the leader of the meta group.
func (n *Node) withholdMetadata(from []*Node) (heal func(), err error) {
	report, err := n.status()
	i := slices.IndexFunc(report.Nodes, func(n status.NodeReport) bool { return n.ID == report.Groups[0].Leader })
	if i < 0 {
		return noUndo, errors.Join(errors.New("the meta group has no leader"), err)
	}
	var indexes []int
	for _, other := range from {
		indexes = append(indexes, other.index)
	}
	c := n.cluster
	return c.setLinks(LinkState{Cut: true}, c.links(c.NodeIndex(report.Nodes[i].Client), indexes, true, true)...), nil
}

// votersOf returns the voters of a group.
func (c *Cluster) votersOf(report *status.Report, group uint32) (voters []*Node) {
	for _, g := range report.Groups {
		for _, replica := range g.Replicas {
			i := slices.IndexFunc(report.Nodes, func(n status.NodeReport) bool { return n.ID == replica.Node })
			if g.Group == group && replica.Votes() && i >= 0 {
				voters = append(voters, c.Members[c.NodeIndex(report.Nodes[i].Client)])
			}
		}
	}
	return voters
}

// awaitCaughtUp waits until each shard has a leader, and its voters that answer have applied what any of them had at first.
func (n *Node) awaitCaughtUp() error {
	goals := map[uint32]uint64{}
	var err error
	for range 10 {
		var report status.Report
		if report, err = n.status(); err != nil {
			return err
		}
		for _, g := range report.Groups[1:] {
			if g.Leader == "" {
				err = fmt.Errorf("shard %d has no leader", g.Group)
				continue
			}
			if _, known := goals[g.Group]; !known {
				goals[g.Group] = slices.MaxFunc(g.Replicas, func(a, b status.ReplicaReport) int { return int(a.Applied - b.Applied) }).Applied
			}
			if slices.ContainsFunc(g.Replicas, func(r status.ReplicaReport) bool { return r.Votes() && r.Answers && r.Applied < goals[g.Group] }) {
				err = fmt.Errorf("a voter of shard %d lags", g.Group)
			}
		}
		if err == nil {
			return nil
		}
		time.Sleep(3 * pollInterval)
	}
	return err
}

// recoverShards sends the request of larder cluster recover-shard.
func (n *Node) recoverShards(q status.RecoverRequest) (plan status.RecoveryPlan, err error) {
	err = n.call(http.MethodPost, "/v1/shards/recover", q, &plan)
	return plan, err
}

// awaitRecoveries waits until no shard is being recovered, and each has a leader.
func (n *Node) awaitRecoveries() error {
	return n.cluster.eventually("a recovery does not end", func() error {
		report, err := n.status()
		if slices.ContainsFunc(report.Groups, func(g status.GroupReport) bool { return g.Leader == "" }) {
			return errors.New(report.Verdict)
		}
		return err
	})
}

// elections matches the log lines of a node that begins to lead a shard, with their times, shards and terms.
var elections = regexp.MustCompile(`(?m)^time=(\S+) .*this node is now the leader.* shard=(\d+) term=(\d+)`)

// checkOldGroupsAreFenced returns an error if one of some nodes has been elected, since a time, in a Raft group that a recovery
// has replaced. Two groups would then have served the same slots.
func checkOldGroupsAreFenced(nodes []*Node, plan *status.RecoveryPlan, since time.Time) error {
	for _, n := range nodes {
		for _, match := range elections.FindAllStringSubmatch(n.output.String(), -1) {
			at, _ := time.Parse(time.RFC3339, match[1])
			term, _ := strconv.ParseUint(match[3], 10, 64)
			isOld := func(s status.PlannedRecovery) bool {
				return fmt.Sprint(s.Shard) == match[2] && !metadata.WasRecoveredBetween(s.State.Term, term)
			}
			if at.After(since) && slices.ContainsFunc(plan.Shards, isOld) {
				return fmt.Errorf("%s has led the old group of shard %s, in term %d", n.name(), match[2], term)
			}
		}
	}
	return nil
}
