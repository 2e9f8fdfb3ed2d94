package simulation

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
)

func TestLaggingFollowerIsNotCalledSafe(t *testing.T) {
	for _, needsCopy := range long.Or([]bool{false, true}, []bool{true}) {
		t.Run(fmt.Sprintf("needs a copy: %t", needsCopy), func(t *testing.T) {
			long.Costly(t, "simulates a slow link")
			simulate(t, func(t *testing.T) {
				r := newPaddedRegion(t)
				leader, slow := r.leader(), r.follower()
				other := r.Members[3-leader.index-slow.index]
				check(t, r.checkSlowFollower(leader, slow, other, needsCopy, rand.New(rand.NewPCG(1, 1))))
			})
		})
	}
}

// returningNode is a cluster whose store is about half of maxdisk, and a follower that has missed more than the log.
type returningNode struct {
	*region
	node      *Node
	rng       *rand.Rand
	valueSize int
}

const (
	returningStoreSize = 6 << 20
	returningLinkRate  = 600_000
	returningWriteSize = 100_000
)

func newReturningNode(t *testing.T, valueSize int) *returningNode {
	r := &returningNode{region: newRegion(t, 3, 1, "--maxdisk", "14mb", "--replace-after", "0"), valueSize: valueSize}
	r.rng = rand.New(rand.NewPCG(1, 1))
	r.start()
	for batch := range returningStoreSize / returningWriteSize {
		r.eventuallyOn(r.leader(), r.writeCommand(batch)...)
	}
	r.saveOn(r.Members...)
	r.node = r.follower()
	r.node.Stop()
	for range 20 {
		r.eventuallyOn(r.leader(), r.writeCommand(0)...)
	}
	r.compact()
	r.node.output.reset()
	return r
}

// writeCommand returns a command that overwrites one of the batches of keys.
func (r *returningNode) writeCommand(batch int) []string {
	args := []string{"MSET"}
	for i := range returningWriteSize / r.valueSize {
		args = append(args, strconv.Itoa(batch)+":"+strconv.Itoa(i), randomText(r.rng, r.valueSize))
	}
	return args
}

// writeUntil writes at two thirds of the link's rate until done returns true, or fails the test.
func (r *returningNode) writeUntil(via *Node, what string, done func() bool) {
	r.t.Helper()
	ticker := time.NewTicker(time.Second * returningWriteSize * 3 / 2 / returningLinkRate)
	defer ticker.Stop()
	for end := time.Now().Add(recoveryTimeout); !done(); <-ticker.C {
		if time.Now().After(end) {
			r.t.Fatalf("timed out waiting until %s, after %d copies", what, r.copies())
		}
		_, _ = via.Command(r.writeCommand(r.rng.IntN(4))...) // it fails during an election
	}
}

func (r *returningNode) copies() int {
	return strings.Count(r.node.output.String(), `a snapshot has been installed" shard=1`)
}

func (r *returningNode) hasFiles() bool { return len(r.node.filesOf(receivingFiles)) > 8 }

func (r *returningNode) isInstalled() bool { return r.copies() > 0 }

func TestReturningNodeCatchesUpAfterOneCopy(t *testing.T) {
	long.Test(t, "simulates copies on slow links")
	reset := func(r *returningNode, leader, _ *Node) { r.Net.resetConnections(r.node.ip, leader.ip) }
	handOver := func(r *returningNode, _, other *Node) {
		r.transferLeadership(other)
		r.await("the other node leads", other.IsLeader)
	}
	restartLeader := func(r *returningNode, leader, _ *Node) {
		leader.Kill()
		time.Sleep(2 * time.Second)
		leader.Start()
	}
	for _, c := range []struct {
		name      string
		valueSize int
		when      func(*returningNode) bool
		event     func(r *returningNode, leader, other *Node)
	}{
		{"large values", 50_000, nil, nil},
		{"small values", 200, nil, nil},
		{"interruption", 50_000, (*returningNode).hasFiles, reset},
		{"new leader during the copy", 50_000, (*returningNode).hasFiles, handOver},
		{"new leader after the copy", 50_000, (*returningNode).isInstalled, handOver},
		{"crash of the leader during the copy", 50_000, (*returningNode).hasFiles, restartLeader},
		{"crash of the leader after the copy", 50_000, (*returningNode).isInstalled, restartLeader},
	} {
		t.Run(c.name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := newReturningNode(t, c.valueSize)
				leader := r.leader()
				other := r.Members[3-leader.index-r.node.index]
				linkFault{in: LinkState{Rate: returningLinkRate}}.apply(r.Cluster, r.node.index, r.others(r.node))
				r.node.Start()
				returnedAt := time.Now()
				if c.event != nil {
					r.writeUntil(other, "the event is due", func() bool { return c.when(r) })
					c.event(r, leader, other)
				}
				r.writeUntil(other, "the node has caught up", func() bool {
					return r.isInstalled() && r.node.infoNumber("raft_last_index")+2 >= other.infoNumber("raft_committed_index")
				})
				t.Logf("the node has caught up after %v", time.Since(returnedAt))
				check(t, awaitSameData(r.Members))
				output := r.node.output.String()
				if r.copies() != 1 || !strings.Contains(output, "as=files") {
					t.Errorf("the node has installed %d copies, want one of files", r.copies())
				}
				if strings.Contains(output, "may have forgotten") {
					t.Error("the copy has restricted the node's vote")
				}
				for _, n := range []*Node{leader, other} {
					if text := n.output.String(); strings.Contains(text, "too slowly") || strings.Contains(text, "grown too much") {
						t.Errorf("%s has not retained the log for the copy", n.name())
					}
				}
				if c.name == "new leader during the copy" && other.lastSentBytes() >= 0 {
					t.Error("the new leader has begun the copy again")
				}
			})
		})
	}
}

// A replica that has data must come out of a crash with its old store or the new one, and need no repair.
func TestReturningNodeSurvivesACrashWhileItsStoreIsReplaced(t *testing.T) {
	long.Test(t, "simulates three clusters")
	for write := 1; write <= 3; write++ {
		t.Run(fmt.Sprint("write ", write), func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r, leader, n := newCopyRegion(t)
				n.Stop()
				rng := rand.New(rand.NewPCG(1, 1))
				for range lagBurstWrites {
					r.eventuallyOn(leader, "DEL", randomText(rng, lagBurstWriteSize))
				}
				r.compact()
				if !r.awaitWrite(movingStore, write, time.Microsecond, n.Start) {
					t.Fatal("the store is not replaced")
				}
				n.crash(50, uint64(write))
				n.Start()
				r.expectCopied(n)
				if strings.Contains(n.output.String(), "is damaged") {
					t.Error("the crash has cost the replica its store")
				}
			})
		})
	}
}
