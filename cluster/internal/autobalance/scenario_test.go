package autobalance

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
)

// TestScenarios runs the files in testdata. Their commands are:
//
//	cluster nodes=N shards=N replicas=N zones=N gb=N whole   a new cluster, with gb of data in all; with whole, no slots move
//	join count=N capacity=GB                                 add nodes
//	drain node=N                                             retire the node's shard, and repair the others
//	capacity node=N gb=N
//	slots shard=ID count=N reads=N writes=N gb=N pinned      set some scattered slots of a shard
//	uniform reads=N writes=N                                 spread a load over all slots
//	shard id=ID reads=N writes=N gb=N pinned                 set a shard's whole databases
//	run                                                      execute a run for all goals, and print its steps and the nodes
func TestScenarios(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		var w *world
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			arg := func(name string, value int) int {
				d.MaybeScanArgs(t, name, &value)
				return value
			}
			usage := Usage{float64(arg("gb", 0)) * gb, float64(arg("reads", 0)), float64(arg("writes", 0))}
			switch d.Cmd {
			case "cluster":
				w = newWorld(t, arg("nodes", 3), arg("shards", arg("nodes", 3)), arg("replicas", 3), arg("zones", 1), usage.Bytes)
				if d.HasArg("whole") {
					w.Slots = nil
				}
			case "join":
				w.join(arg("count", 1), float64(arg("capacity", 100))*gb)
			case "drain":
				w.drain(arg("node", 1) - 1)
			case "capacity":
				w.Nodes[arg("node", 1)-1].Capacity = usage.Bytes
			case "slots":
				for _, slot := range w.scatteredSlots(arg("shard", 1)-1, arg("count", 1)) {
					w.Slots[slot].Usage = w.Slots[slot].plus(usage)
					w.Slots[slot].Pinned = d.HasArg("pinned")
				}
			case "uniform":
				w.addUniformLoad(usage.Reads, usage.Writes)
			case "shard":
				s := &w.Shards[arg("id", 1)-1]
				s.Usage, s.Pinned = usage, d.HasArg("pinned")
			case "run":
				return describeSteps(w.run(ForAll)) + w.describe()
			default:
				t.Fatalf("unknown command %s", d.Cmd)
			}
			return ""
		})
	})
}

func describeSteps(steps []*Step) string {
	var b strings.Builder
	for _, s := range steps {
		slots := 0
		for _, t := range s.Transfers {
			slots += len(t.Slots)
		}
		fmt.Fprintf(&b, "%s: add %d, remove %d, slots %d, replicas %d, leaders %d; copy %.1f GB; data %.2f -> %.2f, load %.2f -> %.2f\n",
			s.Reason, len(s.Add), len(s.Remove), slots, len(s.Moves), len(s.Leaders), s.Bytes/gb, s.Before.Data, s.After.Data, s.Before.Load, s.After.Load)
	}
	if len(steps) == 0 {
		return "no steps\n"
	}
	return b.String()
}

func (w *world) describe() string {
	var b strings.Builder
	m := newModel(w.Cluster)
	for node, n := range w.Nodes {
		var led, followed []uint32
		slots := 0
		for i, s := range w.Shards {
			if s.isLedBy(node) {
				led, slots = append(led, s.ID), slots+len(m.owned[i])
			} else if s.isOn(node) {
				followed = append(followed, s.ID)
			}
		}
		fmt.Fprintf(&b, "%s leads %v with %d slots, follows %v: %.0f%% full, load %.0f\n", n.Name, led, slots, followed,
			100*w.bytesOn(node)/n.Capacity, m.load.amounts[node])
	}
	return b.String()
}
