package simulation

import (
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

const (
	paddingKeys      = 100
	paddingValueSize = 10 * 200
)

// paddingValue is an incompressible value that differs from all damageValues of the first keys.
func paddingValue(i int) string {
	var b strings.Builder
	for part := range paddingValueSize / 200 {
		b.WriteString(damageValue(10_000 + 100*i + part))
	}
	return b.String()
}

// newPaddedRegion is newFilledRegion for three nodes, with enough further data to tell a patch from a whole copy.
func newPaddedRegion(t *testing.T) *region {
	r := newFilledRegion(t, 3)
	args := []string{"MSET"}
	for i := range paddingKeys {
		args = append(args, "padding"+strconv.Itoa(i), paddingValue(i))
	}
	r.expect("OK", args...)
	r.saveOn(r.Members...)
	return r
}

// saveOn takes checkpoints that contain all writes so far.
func (r *region) saveOn(some ...*Node) {
	r.t.Helper()
	r.await("all writes are applied", func() bool {
		applied := r.leader().info("raft_applied_index")
		for _, n := range some {
			if n.info("raft_applied_index") != applied {
				return false
			}
		}
		return true
	})
	for _, n := range some {
		r.on(n, "SAVE")
	}
}

// expectPatched checks that the nodes have been repaired with less than 5 % of the data each.
func (r *region) expectPatched(first int, repaired ...*Node) {
	r.t.Helper()
	r.awaitRepaired(first, repaired...)
	for _, n := range repaired {
		if got, _ := strconv.Atoi(n.info("larder_repair_bytes")); got == 0 || got > paddingKeys*paddingValueSize/20 {
			r.t.Errorf("%s has transferred %d bytes for a store of %d", n.name(), got, paddingKeys*paddingValueSize)
		}
	}
}

func (r *region) follower() *Node {
	if r.leader() == r.Members[2] {
		return r.Members[1]
	}
	return r.Members[2]
}

func TestRepairTransfersOnlyTheDamagedRecord(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newPaddedRegion(t)
		for i, n := range r.Members {
			r.flip(n, i)
		}
		r.expect("OK", "SET", "after", "the checkpoints")
		r.expectPatched(0, r.Members...)
	})
}

// The follower halts at a write to its damaged key. The others' checkpoints are before that write, or after it.
func TestHaltedReplicaIsPatchedWhereverTheSourcesCheckpointsAre(t *testing.T) {
	for _, checkpoints := range long.Or([]string{"older", "between", "after"}, []string{"between"}) {
		t.Run(checkpoints, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := newPaddedRegion(t)
				n := r.follower()
				var others []*Node
				for _, other := range r.Members {
					if other != n {
						others = append(others, other)
					}
				}
				r.expect("1", "DEL", "padding0")
				switch checkpoints {
				case "older":
					r.saveOn(n)
				case "between":
					r.saveOn(others...)
				}
				r.flip(n, 0)
				if checkpoints == "after" {
					n.Kill()
				}
				r.expect("201", "APPEND", damageKey(0), "+")
				if checkpoints == "after" {
					r.saveOn(others...)
					r.start()
				}
				r.expectPatched(1, n)
				r.expect(damageValue(0)+"+", "GET", damageKey(0))
				if compared := strings.Contains(n.output.String(), "comparing all records"); compared != (checkpoints == "after") {
					t.Errorf("the repair has compared all records: %t", compared)
				}
			})
		})
	}
}
