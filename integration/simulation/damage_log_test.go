package simulation

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/test/damage"
	"github.com/larder-db/larder/internal/test/long"
)

// The only intact store is on a node that cannot win an election. Its checkpoint is older than the logs of the others.
func TestRepairNeedsNoLeader(t *testing.T) {
	for _, dir := range long.Or([]string{"shard-1", "meta"}, []string{"shard-1"}) {
		t.Run(dir, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := newFilledRegion(t, 3)
				lost, behind := r.Members[:2], r.Members[2]
				r.expect("OK", "SET", "after", "the checkpoint of one node")
				check(t, awaitSameData(r.Members))
				for _, n := range lost {
					r.on(n, "COMPACT")
					r.await("the compaction ends", func() bool { return n.info("larder_compact_in_progress") == "0" })
				}
				behind.Kill()
				r.eventuallyOn(lost[0], "SET", "late", "on two nodes")
				r.eventuallyOn(lost[0], "DB.CONFIG", "1", "POLICY", "allkeys-lfu") // a change of the metadata
				for _, n := range lost {
					n.Kill()
				}
				for _, n := range lost {
					for _, path := range damage.Files(n.disk.files, filepath.Join(n.dataDir(), dir), "MANIFEST*", "*.copy") {
						check(t, damage.File(n.disk.files, path, damage.Remove, rand.New(rand.NewPCG(1, 1))))
					}
				}
				r.start()
				r.awaitRepaired(0, lost...)
				r.expect("the checkpoint of one node", "GET", "after")
				r.expect("on two nodes", "GET", "late")
			})
		})
	}
}

// flipInLog damages the log entry that has the value of key i.
func (r *region) flipInLog(n *Node, i int) {
	r.t.Helper()
	check(r.t, damage.Text(n.disk.files, damage.LogFiles(n.disk.files, n.dataDir()), damageValue(i)))
}

// zeroInLog overwrites the entry that has the value of key i with zeros, and parts of its neighbors.
func (r *region) zeroInLog(n *Node, i int) {
	r.t.Helper()
	for _, path := range damage.LogFiles(n.disk.files, n.dataDir()) {
		f, err := n.disk.files.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
		check(r.t, err)
		data, err := io.ReadAll(f)
		if at := bytes.Index(data, []byte(damageValue(i))); err == nil && at >= 0 {
			_, err = f.WriteAt(make([]byte, 512), int64(at-200))
		}
		check(r.t, err)
		check(r.t, f.Close())
	}
}

// writeDamageKeys sets the keys from first to before end.
func (r *region) writeDamageKeys(first, end int) {
	r.t.Helper()
	for i := first; i < end; i++ {
		r.eventuallyOn(r.leader(), "SET", damageKey(i), damageValue(i))
	}
}

// expectNoStoreReplaced fails if a node has given up a store or its whole log.
func (r *region) expectNoStoreReplaced() {
	r.t.Helper()
	for _, n := range r.Members {
		if text := n.output.String(); strings.Contains(text, "the replica is damaged") || strings.Contains(text, "kept_in") {
			r.t.Errorf("%s has repaired more than its damaged entries", n.name())
		}
	}
}

// Every node has damage in entries of both shards, and each entry is intact on only one node.
func TestLogsWithDifferentDamageRepairEachOther(t *testing.T) {
	for _, saved := range long.Or([]bool{false, true}, []bool{false}) {
		for kind, spoil := range map[string]func(*region, *Node, int){"flip": (*region).flipInLog, "zeros": (*region).zeroInLog} {
			t.Run(fmt.Sprint(kind, " saved=", saved), func(t *testing.T) {
				if kind == "flip" {
					long.Test(t, "starts a cluster")
				}
				simulate(t, func(t *testing.T) {
					r := newRegion(t, 3, 2)
					r.start()
					for i := range damageKeys {
						r.expect("OK", "SET", damageKey(i), damageValue(i))
					}
					check(t, awaitSameData(r.Members))
					for _, n := range r.Members {
						if saved {
							r.on(n, "SAVE")
						}
					}
					time.Sleep(3 * time.Second)
					r.kill()
					for i := 0; i < damageKeys; i += 5 {
						spoil(r, r.Members[i%3], i)
						spoil(r, r.Members[(i+1)%3], i)
					}
					r.start()
					r.awaitRepaired(0, r.Members...)
					r.expectNoStoreReplaced()
				})
			})
		}
	}
}

// The damage includes the entries with the configurations, so that a node may take itself for the only voter.
func TestReplicasWithoutTheirConfigurationElectNoLeader(t *testing.T) {
	long.Test(t, "waits for an election that must not happen")
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1)
		r.start()
		r.writeDamageKeys(0, damageKeys)
		time.Sleep(3 * time.Second)
		r.kill()
		for _, n := range r.Members[:2] { // entries of both groups name the second node
			id, err := os.ReadFile(filepath.Join(r.Members[1].dataDir(), "node.json"))
			check(t, err)
			var identity struct{ Node string }
			check(t, json.Unmarshal(id, &identity))
			check(t, damage.Text(n.disk.files, damage.LogFiles(n.disk.files, n.dataDir()), identity.Node))
			n.Start()
		}
		time.Sleep(15 * time.Second)
		for _, n := range r.Members[:2] {
			if reply, err := n.Command("SET", damageKey(0), "split"); err == nil || n.info("larder_halted_replicas") != "2" {
				t.Fatalf("%s has %s halted replicas, and answers SET with %q", n.name(), n.info("larder_halted_replicas"), reply.Text)
			}
		}
		r.start()
		r.awaitRepaired(0, r.Members[:2]...) // possibly by its store: the third node's log may begin after the damaged entries
	})
}

func TestEntryThatPeersHaveTruncatedComesWithTheirStore(t *testing.T) {
	long.Test(t, "starts a cluster")
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1)
		r.start()
		r.writeDamageKeys(0, damageKeys)
		check(t, awaitSameData(r.Members))
		r.on(r.Members[2], "COMPACT")
		r.await("the compaction ends", func() bool { return r.Members[2].info("larder_compact_in_progress") == "0" })
		r.kill()
		r.flipInLog(r.Members[0], 3)
		r.flipInLog(r.Members[1], 3)
		r.start()
		r.awaitRepaired(0, r.Members[:2]...)
	})
}

func TestDamagedEntryDoesNotStallTheArchive(t *testing.T) {
	type nodeCounts struct{ all, damaged int }
	for _, count := range long.Or([]nodeCounts{{1, 1}, {3, 1}, {3, 2}, {3, 3}}, []nodeCounts{{1, 1}}) {
		t.Run(fmt.Sprint(count.damaged, " of ", count.all), func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r, _ := newSource(t, count.all, 1, "--backup-log-interval", "5")
				leader := r.leader()
				archived := func() bool {
					return leader.info("backup_log_behind_seconds") == "0" && leader.info("backup_log_last_error") == ""
				}
				r.expect("OK", "SET", "first", "upload")
				r.await("the log is archived", archived)
				r.writeDamageKeys(0, damageKeys)
				time.Sleep(100 * time.Millisecond)
				for i := range count.damaged {
					r.flipInLog(r.Members[(slices.Index(r.Members, leader)+i)%count.all], 3)
				}
				damagedAt := time.Now()
				r.await("the damage is repaired", func() bool { return leader.info("larder_repairs") == "1" })
				r.await("the log is archived", archived)
				if gap := strings.Contains(leader.output.String(), "before they were archived"); gap != (count.damaged == count.all) {
					t.Errorf("the archive has a gap: %t", gap)
				} else if gap {
					r.awaitBackup(damagedAt)
				}
				r.awaitRepaired(0, leader)
				r.expectNoStoreReplaced()
			})
		})
	}
}

// The entry at the checkpoint has to stay in the log.
func TestSingleNodeStartsWithDamagedEntriesThatItDoesNotNeed(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 1, 1)
		r.start()
		n := r.Members[0]
		r.writeDamageKeys(0, damageKeys)
		r.expect("OK", "SAVE")
		n.Stop()
		r.zeroInLog(n, 3)
		r.flipInLog(n, damageKeys-1)
		r.start()
		r.awaitRepaired(0, n)
		r.expect("OK", "SET", "later", "write")
		n.Kill()
		r.start()
		r.expect("write", "GET", "later")
	})
}

func TestOnlyVoterFetchesAnEntryFromItsLearner(t *testing.T) {
	long.Test(t, "starts a cluster")
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 2, 1)
		r.start()
		r.writeDamageKeys(0, damageKeys)
		check(t, awaitSameData(r.Members))
		voter := r.leader()
		r.kill()
		r.flipInLog(voter, 3)
		voter.Start()
		time.Sleep(5 * time.Second)
		r.start()
		r.awaitRepaired(0, voter)
		r.expectNoStoreReplaced()
	})
}

// The entry has no other copy, but it was never committed.
func TestLeaderOverwritesADamagedUncommittedEntry(t *testing.T) {
	long.Test(t, "waits for a write to fail")
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1)
		r.start()
		r.writeDamageKeys(0, damageKeys)
		leader := r.leader()
		for _, n := range r.Members {
			if n != leader {
				n.Kill()
			}
		}
		_, _ = leader.Command("SET", "uncommitted", damageValue(100))
		leader.Kill()
		r.flipInLog(leader, 100)
		r.start()
		r.awaitRepaired(0, leader)
		r.expect("0", "EXISTS", "uncommitted")
		r.expectNoStoreReplaced()
	})
}
