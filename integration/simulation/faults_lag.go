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

	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/integration/history"
)

// A burst of writes takes a slow follower far longer than lagCheckTime to receive. It exceeds the log that COMPACT keeps.
const (
	lagBurstWrites    = 16
	lagBurstWriteSize = 50 << 10
	slowFollowerRate  = 20_000
	lagNoticeTime     = 4 * time.Second // twice the time for which a replica may lack a committed entry
	lagCheckTime      = 10 * time.Second
)

// slowFollower makes a follower lag by a few large entries, which the log may then drop. No probe or status may call it ready
// or the cluster safe before it has caught up. Once they do, the cluster must survive the loss of another node.
func slowFollower(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	if len(c.Members) != 3 || !c.requireIntact("before a follower lags") {
		return skipped + " slow-follower", noUndo
	}
	order := c.leaderFirst(s.Nodes)
	leader, slow, other := c.Members[order[0]], c.Members[order[1]], c.Members[order[2]]
	needsCopy := rng.IntN(2) == 0
	description := fmt.Sprintf("lag of %s on a slow link; it needs a copy: %t", slow.name(), needsCopy)
	if err := c.checkSlowFollower(leader, slow, other, needsCopy, rng); err != nil {
		c.fail(fmt.Errorf("%s: %w", description, err))
	}
	return description, other.Start
}

// checkSlowFollower implements slowFollower. It leaves the other node down.
func (c *Cluster) checkSlowFollower(leader, slow, other *Node, needsCopy bool, rng *rand.Rand) error {
	restoreLinks := linkFault{in: LinkState{Rate: slowFollowerRate}}.apply(c, slow.index, c.others(slow))
	for range lagBurstWrites {
		_, _ = leader.Command("DEL", randomText(rng, lagBurstWriteSize)) // no workload notices it; the check uses what was committed
	}
	committed := leader.infoNumber("raft_committed_index")
	if needsCopy {
		c.compact()
	}
	time.Sleep(lagNoticeTime)
	var err error
	for end := time.Now().Add(lagCheckTime); err == nil && time.Now().Before(end); time.Sleep(5 * pollInterval) {
		claims := safetyClaims(leader, slow)
		if stored := slow.infoNumber("raft_last_index"); len(claims) > 0 && stored > 0 && stored < committed {
			err = fmt.Errorf("its log ends at %d of %d, yet %s", stored, committed, strings.Join(claims, ", and "))
		}
	}
	restoreLinks()
	if err != nil {
		return err
	}
	err = c.eventually("the follower does not count as caught up", func() error {
		if claims := safetyClaims(leader, slow); len(claims) < safetyClaimKinds {
			return fmt.Errorf("only %q", claims)
		}
		return nil
	})
	if err != nil {
		return err
	}
	other.Kill()
	return awaitCommit(slow)
}

// safetyClaimKinds is the number of claims that safetyClaims checks.
const safetyClaimKinds = 3

// safetyClaims lists the ways in which a cluster with one shard claims that a follower could stand in for another node.
func safetyClaims(via, follower *Node) (claims []string) {
	if follower.isReady() {
		claims = append(claims, "it is ready")
	}
	r, err := via.status()
	if err != nil || len(r.Groups) != 2 {
		return claims
	}
	if strings.Contains(r.Tolerance, "may be lost") {
		claims = append(claims, "the status tolerates a failure")
	}
	if isAvailable(&r, follower) {
		claims = append(claims, "the tools count it as available")
	}
	return claims
}

// isReady reports whether the node passes its readiness probe.
func (n *Node) isReady() bool {
	api, closeIdle := n.admin()
	defer closeIdle()
	api.Address = n.addr(metricsPort)
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	return api.Call(ctx, http.MethodGet, "/readyz", nil, nil) == nil
}

// isAvailable reports what cluster wait, move-leader and the pre-stop hook ask about a node's replica of the only shard.
func isAvailable(r *status.Report, n *Node) bool {
	for _, v := range r.Groups[1].Replicas {
		if r.NameOf(v.Node) == n.addr(clientPort) {
			return v.Available()
		}
	}
	return false
}

// awaitCommit returns an error unless a write through a node succeeds within commandTimeout.
func awaitCommit(n *Node) (err error) {
	for end := time.Now().Add(commandTimeout); time.Now().Before(end); time.Sleep(pollInterval) {
		if _, err = n.Command("DEL", "absent"); err == nil {
			return nil
		}
	}
	return errors.Join(errors.New("the cluster was called safe, but the loss of a node has stopped it"), err)
}

// infoNumber is info for a numeric field. It returns 0 if the node does not respond.
func (n *Node) infoNumber(field string) uint64 {
	number, _ := strconv.ParseUint(n.info(field), 10, 64)
	return number
}

// randomText returns incompressible bytes.
func randomText(rng *rand.Rand, size int) string {
	b := make([]byte, size)
	for i := range b {
		b[i] = byte(rng.Uint32())
	}
	return string(b)
}
