package simulation

import (
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/integration/history"
	"github.com/larder-db/larder/internal/test/damage"
	"github.com/larder-db/larder/internal/test/long"
)

// procedure is a change of a replica on one node, the victim, that must survive a crash at each of its steps.
type procedure struct {
	victim *Node
	// path, if set, limits the steps to files whose path contains it.
	path string
	// skips is the number of steps between two crashes, for a procedure whose steps are many and alike.
	skips int
	// logs is a text in the victim's log that shows that the procedure has taken place.
	logs string
	// restartsAlone is set if the victim first restarts without a connection to the others.
	restartsAlone bool
	// begin starts the procedure. It calls arm just before the steps that count.
	begin func(arm func())
	// isDone reports whether the procedure has ended.
	isDone func() bool
	// check is called after each procedure. It restores the state that begin needs.
	check func()
}

// isStep reports whether an operation changes what a crash leaves of a disk, other than by adding unsynced data.
func isStep(op errorfs.Op) bool {
	switch op.Kind {
	case errorfs.OpFileSync, errorfs.OpFileSyncData, errorfs.OpRename, errorfs.OpLink, errorfs.OpRemove, errorfs.OpRemoveAll:
		return true
	}
	return false
}

// maxProcedureSteps ends the test of a procedure that gets longer with each repetition.
const maxProcedureSteps = 400

// crashAtEachStep repeats a procedure with a crash before its first step, its second and so on, until it ends without one.
// The crashes keep all, none and half of the unsynced data in turn.
func (r *region) crashAtEachStep(p procedure) {
	r.t.Helper()
	var last int
	for step, crashed := 1, true; crashed; step += 1 + p.skips {
		if step > maxProcedureSteps {
			r.t.Fatalf("the procedure has more than %d steps", maxProcedureSteps)
		}
		r.increment(&last, r.Members...)
		p.victim.output.reset()
		if crashed = p.runUntilCrash(r, step); crashed {
			r.increment(&last, r.Members[r.others(p.victim)[0]])
			if p.restartsAlone {
				r.restartAlone(p.victim, &last)
			}
			p.victim.Start()
			r.await("the procedure ends after the crash", p.isDone)
		} else if r.t.Logf("at most %d steps", step-1); step == 1 || !strings.Contains(p.victim.output.String(), p.logs) {
			r.t.Fatalf("the procedure has no steps, or the node has not logged %q", p.logs)
		}
		if p.check(); r.t.Failed() || r.Err() != nil {
			r.t.Fatalf("after a crash before step %d", step)
		}
	}
}

// runUntilCrash runs the procedure, and reports whether it has reached the step before which the victim crashes.
func (p procedure) runUntilCrash(r *region, step int) (crashed bool) {
	release, ended, result := make(chan struct{}), make(chan struct{}), make(chan bool, 1)
	w := newTripwire(step, func(op errorfs.Op) bool { return isStep(op) && strings.Contains(op.Path, p.path) }, func() { <-release })
	hasFired := func() bool {
		select {
		case <-w.fired:
			return true
		default:
			return false
		}
	}
	defer func() {
		close(ended)
		crashed = <-result
	}()
	go func() {
		defer close(release)
		select {
		case <-w.fired:
			p.victim.crash([]int{100, 0, 50}[step%3], uint64(step))
			result <- true
		case <-ended:
			result <- false
		}
	}()
	p.begin(func() { p.victim.disk.tripwire.Store(w) })
	r.await("the procedure ends", func() bool { return hasFired() || p.isDone() })
	return
}

// increment increments a counter through the first of the nodes that can do so, if any. It fails the test if an
// acknowledged increment, which returned last, was lost.
func (r *region) increment(last *int, nodes ...*Node) {
	r.t.Helper()
	for _, n := range nodes {
		if reply, err := n.Command("INCR", "counter"); err == nil {
			count, err := strconv.Atoi(reply.Text)
			if check(r.t, err); count <= *last {
				r.t.Errorf("INCR on %s returns %d after %d", n.name(), count, *last)
			}
			*last = count
			return
		}
	}
}

// restartAlone restarts a node while it cannot reach the others, so that only its own files can keep it from serving stale
// data, and then reconnects it.
func (r *region) restartAlone(n *Node, last *int) {
	r.t.Helper()
	defer r.cutOff(n)()
	n.Start()
	time.Sleep(4 * time.Second) // it waits for the cluster metadata, and then for an election
	r.increment(last, n)
}

func (r *region) cutOff(n *Node) (reconnect func()) {
	return r.setLinks(LinkState{Cut: true}, r.links(n.index, r.others(n), true, true)...)
}

func (s *logBuffer) reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.text = nil
}

// fileNames returns the names in the node's data directory that contain one of the parts.
func (n *Node) fileNames(parts ...string) []string {
	names, _ := n.disk.files.List(n.dataDir()) // a missing directory has none
	return slices.DeleteFunc(names, func(name string) bool {
		return !slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(name, part) })
	})
}

// moveShard begins to move a replica of shard 1.
func (r *region) moveShard(from, to *Node) {
	r.t.Helper()
	r.call(http.MethodPost, "/v1/moves", admin.StartMove{Shard: 1, From: from.addr(clientPort), To: to.addr(clientPort)}, nil)
}

// hasMoved reports whether the only replica of shard 1 has moved, and nothing is left of the old one.
func (r *region) hasMoved(from, to *Node) bool {
	status, err := r.Members[0].status()
	return err == nil && status.Settled && len(status.Moves) == 0 && to.IsLeader() && len(from.fileNames("shard-1")) == 0
}

// A shard's only replica moves away from a node and back. The node's log and checkpoint name it as the only voter, so any
// remains of them could elect it.
func TestCrashAtEachStepOfADeletionAndAReturn(t *testing.T) {
	long.Test(t, "simulates a hundred moves")
	for _, name := range []string{"deletion", "return"} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := newRegion(t, 2, 1, "--replicas", "1", "--replace-after", "0")
				other, victim := r.Members[0], r.Members[1]
				each(r.Members, (*Node).Start)
				r.eventuallyOn(victim, "SET", "key", "value")
				move := func(from, to *Node) {
					r.moveShard(from, to)
					r.await("the move ends", func() bool { return r.hasMoved(from, to) })
					if to == victim {
						r.compact()
					}
				}
				from, to, logs := other, victim, ""
				if move(other, victim); name == "deletion" {
					from, to, logs = victim, other, "deleting its copy"
				} else {
					move(victim, other)
				}
				r.crashAtEachStep(procedure{
					victim: victim, logs: logs, restartsAlone: true,
					begin:  func(arm func()) { arm(); r.moveShard(from, to) },
					isDone: func() bool { return r.hasMoved(from, to) },
					check: func() {
						r.expect("value", "GET", "key")
						move(to, from)
					},
				})
			})
		})
	}
}

// isRestored reports whether all replicas of shard 1 are available, and a scrub finds no damage.
func (r *region) isRestored(n *Node) bool {
	report, err := n.status()
	return err == nil && len(report.Groups) == 2 && r.checkHealthy() == nil &&
		!slices.ContainsFunc(report.Groups[1].Replicas, func(v status.ReplicaReport) bool { return !v.Available() }) &&
		r.scrub(time.Now().Add(history.ScrubTimeout)) == nil
}

// expectIntact checks that all replicas have the same data, and that a node has no leftovers.
func (r *region) expectIntact(n *Node) {
	r.t.Helper()
	check(r.t, awaitSameData(r.Members))
	r.expect(damageValue(0), "GET", damageKey(0))
	r.await("the temporary files are removed", func() bool { return len(n.fileNames("gone-", "damaged-")) == 0 && len(n.filesOf(receivingFiles)) == 0 })
}

func TestCrashAtEachStepOfAnInstallation(t *testing.T) {
	long.Test(t, "simulates a hundred snapshots")
	t.Run("over an outdated store", func(t *testing.T) {
		simulate(t, func(t *testing.T) {
			r := newFilledRegion(t, 3, "--replace-after", "0")
			victim := r.Members[2]
			r.crashAtEachStep(procedure{
				victim: victim,
				path:   "shard-1",
				logs:   "a snapshot has been installed",
				begin: func(arm func()) {
					check(t, awaitSameData(r.Members))
					time.Sleep(time.Second) // the leader stops keeping its log for a follower that has caught up
					defer r.cutOff(victim)()
					time.Sleep(2 * time.Second) // the victim may have been the leader
					for range 16 {              // more than COMPACT keeps of the log
						r.eventuallyOn(r.Members[0], "SET", "large", strings.Repeat("x", 100<<10))
					}
					r.eventuallyOn(r.Members[0], "DEL", "large")
					check(t, awaitSameData(r.Members[:2]))
					r.compact()
					time.Sleep(3 * time.Second) // a request that is still dialing holds entries that the log has dropped
					arm()
				},
				isDone: func() bool { return r.isRestored(victim) },
				check:  func() { r.expectIntact(victim) },
			})
		})
	})
	t.Run("on an empty disk", func(t *testing.T) {
		simulate(t, func(t *testing.T) {
			r := newFilledRegion(t, 3, "--replace-after", "0")
			victim := r.Members[2]
			for i := range 20 { // enough to be copied as files
				r.expect("OK", "SET", "padding"+strconv.Itoa(i), paddingValue(i))
			}
			r.crashAtEachStep(procedure{
				victim: victim,
				path:   "shard-1",
				logs:   "as=files",
				skips:  6,
				begin: func(arm func()) {
					r.compact()
					victim.wipeAndRejoin(r.Members[0])
					arm()
				},
				isDone: func() bool { return r.isRestored(victim) },
				check:  func() { r.expectIntact(victim) },
			})
		})
	})
}

func TestCrashAtEachStepOfARepair(t *testing.T) {
	long.Test(t, "simulates hundreds of repairs")
	for _, c := range []struct {
		name, path string
		spoil      func(r *region, n *Node)
	}{
		{"a record", "shard-1", func(r *region, n *Node) {
			check(r.t, damage.Text(n.disk.files, damage.StoreFiles(n.disk.files, n.dataDir()), damageValue(0)))
		}},
		{"the store", "shard-1", func(r *region, n *Node) {
			for _, path := range damage.Files(n.disk.files, filepath.Join(n.dataDir(), "shard-1"), "MANIFEST*", "*.copy") {
				check(r.t, damage.File(n.disk.files, path, damage.Remove, rand.New(rand.NewPCG(1, 1))))
			}
		}},
		{"a log entry", "/log", func(r *region, n *Node) { r.flipInLog(n, damageKeys) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := newFilledRegion(t, 3, "--replace-after", "0")
				victim := r.Members[2]
				r.crashAtEachStep(procedure{
					victim: victim,
					path:   c.path,
					logs:   "is repaired",
					begin: func(arm func()) {
						r.writeDamageKeys(damageKeys, damageKeys+2)
						r.eventuallyOn(r.leader(), "INCR", "rounds") // the same values leave the digests equal before the victim has their entries
						check(t, awaitSameData(r.Members))
						victim.Kill()
						c.spoil(r, victim)
						arm()
						victim.Start()
					},
					isDone: func() bool { return r.isRestored(victim) },
					check: func() {
						r.expectIntact(victim)
						r.compact()
					},
				})
			})
		})
	}
}
