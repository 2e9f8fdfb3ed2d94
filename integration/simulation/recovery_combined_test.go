package simulation

import (
	"net/http"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/server/recovery"
)

// The survivor was down while a replica moved, so it lists a voter whose node answers, but has deleted its copy.
func TestRecoveryFromBeforeAMove(t *testing.T) {
	long.Costly(t, "simulates five nodes")
	simulate(t, func(t *testing.T) {
		o := newOutageTest(t, 5, 1, false)
		voters := o.voters(1)
		survivor, from := voters[0], voters[1]
		to := o.Members[slices.IndexFunc(o.Members, func(n *Node) bool { return !slices.Contains(voters, n) })]
		o.lose(survivor)
		check(t, from.call(http.MethodPost, "/v1/moves", admin.StartMove{Shard: 1, From: from.addr(clientPort), To: to.addr(clientPort)}, nil))
		o.await("the move ends", func() bool { report, err := from.status(); return err == nil && len(report.Moves) == 0 })
		time.Sleep(3 * time.Second)
		each([]*Node{voters[2], to}, (*Node).Kill)
		survivor.Start()
		time.Sleep(5 * time.Second)

		if plan := o.recover(status.RecoverRequest{Shards: []uint32{1}}); plan.Shards[0].Client != survivor.addr(clientPort) {
			t.Errorf("the plan is %+v", plan)
		}
		o.expectKeys()
		o.awaitRedundancy()
	})
}

// Two lost nodes return after all others have changed their addresses. Only cluster-join leads them to the fence.
func TestLostNodesReturnAfterAChangeOfAddresses(t *testing.T) {
	long.Costly(t, "simulates five nodes")
	simulate(t, func(t *testing.T) {
		o := newOutageTest(t, 5, 2, false)
		lost := o.voters(1)[:2]
		o.compact() // with a checkpoint of the metadata, a starting node serves at once
		o.lose(lost...)
		plan := o.recover(status.RecoverRequest{All: true})
		recovered := time.Now()
		o.awaitRedundancy()

		survivors := o.running()
		each(survivors, (*Node).Stop)
		o.readdress(survivors, addressChanges[0])
		for _, n := range survivors[1:] {
			n.joinVia = survivors[0]
		}
		each(survivors, (*Node).Start)
		var report status.Report
		o.await("the survivors have found each other", func() bool {
			report, _ = survivors[0].status()
			return len(report.Groups) > 0 && !slices.ContainsFunc(report.Groups, func(g status.GroupReport) bool { return g.Leader == "" })
		})
		leader := o.NodeIndex(report.Nodes[slices.IndexFunc(report.Nodes, func(n status.NodeReport) bool { return n.ID == report.Groups[0].Leader })].Client)
		heal := o.setLinks(LinkState{Cut: true}, o.links(leader, []int{lost[0].index, lost[1].index}, true, true)...)
		for _, n := range lost {
			n.joinVia = survivors[slices.IndexFunc(survivors, func(n *Node) bool { return n.index != leader })]
		}
		each(lost, (*Node).Start)
		time.Sleep(5 * time.Second)
		heal()
		check(t, o.AwaitHealthy())
		check(t, checkOldGroupsAreFenced(lost, &plan, recovered))
		o.expectKeys()
	})
}

// A survivor that was started without recover --join has data that the plan would give up.
func TestSurvivorInThePreviousClusterIsNotGivenUp(t *testing.T) {
	long.Costly(t, "simulates five nodes")
	simulate(t, func(t *testing.T) {
		o := newOutageTest(t, 5, 1, false)
		holder := o.voters(1)[0]
		other := o.Members[slices.IndexFunc(o.Members, func(n *Node) bool { return !slices.Contains(o.voters(1), n) })]
		survivors := []*Node{holder, other}
		o.lose(slices.DeleteFunc(slices.Clone(o.Members), func(n *Node) bool { return slices.Contains(survivors, n) })...)
		each(survivors, (*Node).Stop)
		printed, err := other.recoverOffline(recovery.RecoverOptions{})
		check(t, err)
		each(survivors, (*Node).Start)
		time.Sleep(10 * time.Second)
		_, err = other.recoverShards(status.RecoverRequest{All: true, Empty: true, AcceptDataLoss: true})
		if err == nil || !regexp.MustCompile(holder.addr(clientPort)+`.*recover --join`).MatchString(err.Error()) {
			t.Fatalf("got the error %v, want a refusal that names the node and recover --join", err)
		}

		holder.Stop()
		_, err = holder.recoverOffline(recovery.RecoverOptions{Join: regexp.MustCompile(`--join (\S+)`).FindStringSubmatch(printed)[1]})
		check(t, err)
		holder.Start()
		time.Sleep(10 * time.Second)
		o.recover(status.RecoverRequest{All: true, Empty: true})
		o.expectKeys()
	})
}

// A node was down while its replica moved away. All later replicas are lost, so it has the only copy when it returns.
func TestRecoveryFromAReplicaThatHasMovedAway(t *testing.T) {
	long.Costly(t, "simulates seven nodes")
	simulate(t, func(t *testing.T) {
		o := newOutageTest(t, 7, 1, false)
		voters, metaVoters := o.voters(1), o.voters(metadata.MetaGroup)
		survivor, via := voters[0], voters[1]
		spares := slices.DeleteFunc(slices.Clone(o.Members), func(n *Node) bool { return slices.Contains(voters, n) })
		// At least one of the three lost nodes has no vote in the meta group, which therefore keeps its quorum.
		to := spares[max(slices.IndexFunc(spares, func(n *Node) bool { return !slices.Contains(metaVoters, n) }), 0)]
		o.lose(survivor)
		check(t, via.call(http.MethodPost, "/v1/moves", admin.StartMove{Shard: 1, From: survivor.addr(clientPort), To: to.addr(clientPort)}, nil))
		o.await("the move ends", func() bool { report, err := via.status(); return err == nil && len(report.Moves) == 0 })
		each([]*Node{voters[1], voters[2], to}, (*Node).Kill)
		survivor.Start()
		time.Sleep(15 * time.Second)

		if plan := o.recover(status.RecoverRequest{Shards: []uint32{1}}); plan.Shards[0].Client != survivor.addr(clientPort) {
			t.Errorf("the plan is %+v", plan)
		}
		o.expectKeys()
		o.awaitRedundancy()
	})
}
