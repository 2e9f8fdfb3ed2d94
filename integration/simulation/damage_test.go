package simulation

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/damage"
	"github.com/larder-db/larder/internal/test/long"
)

const damageKeys = 30

// damageValue is the incompressible value of key i.
func damageValue(i int) string {
	b, rng := make([]byte, 200), rand.New(rand.NewPCG(uint64(i), 1))
	for at := range b {
		b[at] = byte(rng.Uint32())
	}
	return string(b)
}

func damageKey(i int) string { return "k" + strconv.Itoa(i) }

// newFilledRegion starts a cluster whose keys are in the stores, and no longer in the logs.
func newFilledRegion(t *testing.T, count int, directives ...string) *region {
	r := newRegion(t, count, 1, directives...)
	r.start()
	for i := range damageKeys {
		r.expect("OK", "SET", damageKey(i), damageValue(i))
	}
	check(t, awaitSameData(r.Members))
	for _, n := range r.Members {
		r.on(n, "SAVE")
		r.on(n, "COMPACT")
		r.await("the compaction ends", func() bool { return n.info("larder_compact_in_progress") == "0" })
	}
	return r
}

func (r *region) on(n *Node, args ...string) {
	r.t.Helper()
	_, err := n.Command(args...)
	check(r.t, err)
}

func (r *region) leader() (leader *Node) {
	r.await("a node leads", func() bool {
		i := slices.IndexFunc(r.Members, func(n *Node) bool { return n.up && n.IsLeader() })
		leader = r.Members[max(i, 0)]
		return i >= 0
	})
	return leader
}

// flip damages the value of key i on a node, and drops the node's cache. The node does not know of the damage yet.
func (r *region) flip(n *Node, i int) {
	r.t.Helper()
	check(r.t, damage.Text(n.disk.files, damage.StoreFiles(n.disk.files, n.dataDir()), damageValue(i)))
	r.on(n, "DEBUG", "RELOAD", "NOSAVE")
}

// awaitRepaired waits until the nodes have been repaired and hold the same data, and checks all keys from first on.
func (r *region) awaitRepaired(first int, repaired ...*Node) {
	r.t.Helper()
	check(r.t, awaitSameData(r.Members))
	check(r.t, r.AwaitHealthy())
	for _, n := range repaired {
		if repairs := n.info("larder_repairs"); repairs == "0" || n.info("larder_damaged_replicas") != "0" {
			r.t.Errorf("%s has %s repairs and the damage %q", n.name(), repairs, n.info("larder_damage"))
		}
		r.await("the damaged files are removed", func() bool {
			names, _ := n.disk.files.List(n.dataDir())
			return !slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, "damaged-") })
		})
	}
	for i := first; i < damageKeys; i++ {
		r.expect(damageValue(i), "GET", damageKey(i))
	}
}

func TestDamagedLeaderIsRepaired(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newFilledRegion(t, 3)
		leader := r.leader()
		r.flip(leader, 0)
		if got, err := leader.Command("GET", damageKey(0)); err != nil || got.Text != damageValue(0) {
			t.Errorf("GET on the damaged leader: %q, %v", got.Text, err)
		}
		r.awaitRepaired(0, leader)
	})
}

// Each write halts one replica, until none applies entries and no store is intact.
func TestReplicasWithDifferentDamageRepairEachOther(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newFilledRegion(t, 3)
		r.expect("OK", "SET", "later", "than two of the checkpoints")
		for i := range 300 {
			r.mustDo("HSET", "large", strconv.Itoa(i), damageValue(1000+i))
		}
		check(t, awaitSameData(r.Members))
		r.on(r.Members[1], "SAVE")
		for i, n := range r.Members {
			r.flip(n, i)
		}
		_, _ = r.do("EVAL", "for i = 1, 3 do redis.call('APPEND', KEYS[i], '+') end", "3", damageKey(0), damageKey(1), damageKey(2))
		r.awaitRepaired(3, r.Members...)
		for i := range r.Members {
			r.expect(damageValue(i)+"+", "GET", damageKey(i))
		}
		r.expect("than two of the checkpoints", "GET", "later")
		r.expect(damageValue(1299), "HGET", "large", "299")
	})
}

func TestKeyDamagedOnAllReplicasCostsOnlyThatKey(t *testing.T) {
	long.Test(t, "waits for failed repairs")
	simulate(t, func(t *testing.T) {
		r := newFilledRegion(t, 3)
		for _, n := range r.Members {
			r.flip(n, 0)
		}
		r.expectError("ERR", "GET", damageKey(0))
		r.await("the status explains why the repair fails", func() bool {
			report := r.status()
			return strings.Contains(report.Outlook(), "damaged") && strings.Contains(report.Groups[1].Replicas[0].RepairFailure, ".val")
		})
		r.expectError("ERR", "APPEND", damageKey(0), "+")
		r.expect(damageValue(1), "GET", damageKey(1))
		r.expect("1", "DEL", damageKey(0))
		r.awaitRepaired(1, r.Members...)
	})
}

// No replica can apply a write. All keep running, with their stores, until one of the copies is readable again.
func TestHaltedReplicasWaitForAnIntactCopy(t *testing.T) {
	long.Test(t, "waits for failed repairs")
	simulate(t, func(t *testing.T) {
		r := newFilledRegion(t, 3)
		for _, n := range r.Members {
			r.flip(n, 0)
		}
		_, _ = r.do("EVAL", "redis.call('APPEND', 'k0', '+')", "0")
		for _, n := range r.Members {
			r.await("the replica is halted", func() bool { return n.info("larder_halted_replicas") == "1" })
			_, _ = n.Command("SAVE")
			if status := n.info("rdb_last_bgsave_status"); status != "ok" {
				t.Errorf("a postponed checkpoint has the status %q, which would reject writes after the repair", status)
			}
		}
		r.Members[1].Kill()
		r.Members[1].Start()
		time.Sleep(10 * time.Second)
		flipped, n := []byte(damageValue(0)), r.Members[2]
		flipped[len(flipped)/2] ^= 1
		check(t, damage.Text(n.disk.files, damage.StoreFiles(n.disk.files, n.dataDir()), string(flipped)))
		r.awaitRepaired(1, r.Members...)
		r.expect(damageValue(0)+"+", "GET", damageKey(0))
	})
}

func TestOnlyVoterIsRepairedFromItsLearner(t *testing.T) {
	long.Test(t, "starts a cluster")
	simulate(t, func(t *testing.T) {
		r := newFilledRegion(t, 2)
		leader := r.leader()
		r.flip(leader, 0)
		_, _ = r.do("APPEND", damageKey(0), "+")
		r.awaitRepaired(1, leader)
		r.expect(damageValue(0)+"+", "GET", damageKey(0))
	})
}

func TestDamageAtStartupIsRepaired(t *testing.T) {
	patterns := long.Or([]string{"shard-1/*.val", "shard-1/*.sst", "shard-1/MANIFEST-*", "meta/MANIFEST-*", "log/*.log"}, []string{"shard-1/MANIFEST-*", "log/*.log"})
	for _, pattern := range patterns {
		for _, kind := range long.Or(damage.Kinds, []damage.Kind{damage.Truncate}) {
			t.Run(fmt.Sprint(kind, " ", pattern), func(t *testing.T) {
				simulate(t, func(t *testing.T) {
					r := newFilledRegion(t, 3)
					r.expect("OK", "SET", "in the log", "only")
					n, rng := r.Members[0], rand.New(rand.NewPCG(1, 1))
					n.Stop()
					check(t, damage.RemoveCopies(n.disk.files, n.dataDir()))
					dir, name := filepath.Split(pattern)
					paths := damage.Files(n.disk.files, filepath.Join(n.dataDir(), dir), name)
					if kind == damage.Remove && dir == "log/" {
						paths = paths[:1]
					}
					for _, path := range paths {
						check(t, damage.File(n.disk.files, path, kind, rng))
					}
					r.eventuallyOn(r.Members[1], "SET", "while it is down", "too")
					r.on(r.Members[1], "SAVE") // the sources' checkpoints are beyond the end of its log
					r.on(r.Members[2], "SAVE")
					r.start()
					r.awaitRepaired(0, n)
					r.expect("only", "GET", "in the log")
				})
			})
		}
	}
}

// The server has the files open, so only a scrub can notice before the next start.
func TestScrubReplacesMissingFiles(t *testing.T) {
	long.Test(t, "starts a cluster for each file")
	for _, pattern := range []string{"shard-1/MANIFEST-*", "log/*.log"} {
		t.Run(pattern, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := newFilledRegion(t, 3)
				n := r.Members[1]
				time.Sleep(time.Second) // the newest log segment is then the one that is prepared for later
				dir, name := filepath.Split(pattern)
				check(t, n.disk.files.Remove(slices.Max(damage.Files(n.disk.files, filepath.Join(n.dataDir(), dir), name))))
				if err := r.scrub(time.Now().Add(time.Minute)); err == nil {
					t.Error("the scrub has found nothing")
				}
				check(t, r.awaitIntact(time.Minute))
				for i := range 400 { // more than a segment
					r.expect("OK", "SET", "later", damageValue(i))
				}
				n.Stop()
				r.start()
				if found := n.info("larder_damage_found"); found != "0" {
					t.Errorf("the next start has found damage %s times", found)
				}
				r.awaitRepaired(0)
			})
		})
	}
}

// eventuallyOn repeats a command on a node until it succeeds.
func (r *region) eventuallyOn(n *Node, args ...string) {
	r.t.Helper()
	check(r.t, eventually("the command fails", func() error {
		_, err := n.Command(args...)
		return err
	}))
}

// A write is on two nodes, one of which loses its log. Until the other is back, no leader may be elected without the write.
func TestVoterWithDamagedLogForgetsNothing(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newFilledRegion(t, 3)
		damaged, intact, behind := r.Members[0], r.Members[1], r.Members[2]
		behind.Stop()
		r.eventuallyOn(damaged, "SET", "acknowledged", damageValue(100))
		r.eventuallyOn(damaged, "SET", "synced", "after it")
		intact.Kill()
		damaged.Stop()
		check(t, damage.Text(damaged.disk.files, damage.LogFiles(damaged.disk.files, damaged.dataDir()), damageValue(100)))
		damaged.Start()
		behind.Start()
		for end := time.Now().Add(10 * time.Second); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
			if damaged.IsLeader() || behind.IsLeader() {
				t.Fatal("a node leads without the acknowledged write")
			}
		}
		r.start()
		r.awaitRepaired(0, damaged)
		r.expect(damageValue(100), "GET", "acknowledged")
	})
}

func TestLeaderWithDamagedLogCatchesUpAFollower(t *testing.T) {
	long.Test(t, "writes more than the log's cache holds")
	simulate(t, func(t *testing.T) {
		r := newFilledRegion(t, 3)
		r.Members[2].Stop()
		r.eventuallyOn(r.Members[0], "SET", "missed", damageValue(100))
		for i := range 2000 {
			r.expect("OK", "SET", "pad", strconv.Itoa(i))
		}
		leader := r.leader()
		check(t, damage.Text(leader.disk.files, damage.LogFiles(leader.disk.files, leader.dataDir()), damageValue(100)))
		r.start()
		r.awaitRepaired(0, leader)
		r.expect(damageValue(100), "GET", "missed")
	})
}

func TestSingleNodeServesItsIntactKeys(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newFilledRegion(t, 1)
		n := r.Members[0]
		for i := range 3 {
			r.flip(n, i)
		}
		// Neither write is known to need damaged data. The script has changed a key by the time it meets the damage.
		r.expectError("INDETERMINATE", "APPEND", damageKey(0), "+")
		r.expectError("INDETERMINATE", "EVAL", "redis.call('SET', 'half', 'done'); redis.call('APPEND', 'k1', '+')", "0")
		for range 2 {
			r.expect("0", "EXISTS", "half")
			r.expectError("ERR", "GET", damageKey(0))
			r.expectError("ERR", "APPEND", damageKey(1), "+")
			conn, err := r.Dial(0)
			check(t, err)
			replies, err := conn.Do(commandTimeout, []string{"SET", "other", "value"}, []string{"MGET", "k3", "k2"}, []string{"GET", "other"})
			check(t, err)
			if replies[0].Text != "OK" || !replies[1].IsError() || replies[2].Text != "value" {
				t.Errorf("a pipeline with a damaged key: %v", replies)
			}
			check(t, conn.Close())
			if cause := n.info("larder_damage"); cause == "" {
				t.Error("INFO shows no damage")
			}
			n.Kill()
			n.Start()
			r.eventuallyOn(n, "GET", damageKey(3))
		}
		r.expect("1", "DEL", damageKey(0))
		r.expect("OK", "SET", damageKey(1), "new")
		r.expect("OK", "SET", damageKey(2), damageValue(2))
		r.expect("new", "GET", damageKey(1))
		r.awaitRepaired(2, n)
	})
}

func TestIndexCountsADamagedDocumentAsAFailure(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 1, 1)
		r.start()
		for i := range 3 {
			r.expect("2", "HSET", "doc:"+strconv.Itoa(i), "n", "1", "body", damageValue(i))
		}
		r.expect("OK", "SAVE")
		r.flip(r.Members[0], 1)
		r.expect("OK", "FT.CREATE", "docs", "PREFIX", "1", "doc:", "SCHEMA", "n", "NUMERIC")
		search := []string{"FT.SEARCH", "docs", "@n:[1 1]", "NOCONTENT"}
		r.await("the search names the damaged document", func() bool {
			_, err := r.do(search...)
			return strings.Contains(fmt.Sprint(err), `"doc:1" cannot be read from disk`)
		})
		r.eventuallyOn(r.Members[0], "DEL", "doc:1")
		r.await("the other documents are found", func() bool {
			found, err := r.do(search...)
			return err == nil && found.Elements[0].Text == "2"
		})
		info := r.mustDo("FT.INFO", "docs").Elements
		for i := range info {
			if info[i].Text == "hash_indexing_failures" && info[i+1].Text == "1" {
				return
			}
		}
		t.Errorf("FT.INFO counts no failure: %v", info)
	})
}

// No intact voter can take over, so the leader's index stays incomplete.
func TestDamagedLeaderReturnsNoPartialSearchResult(t *testing.T) {
	long.Test(t, "waits for failed repairs")
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1)
		r.start()
		for i := range 3 {
			r.expect("2", "HSET", "doc:"+strconv.Itoa(i), "n", "1", "body", damageValue(i))
		}
		check(t, awaitSameData(r.Members))
		for _, n := range r.Members {
			r.on(n, "SAVE")
			r.flip(n, 1)
		}
		r.expect("OK", "FT.CREATE", "docs", "PREFIX", "1", "doc:", "SCHEMA", "n", "NUMERIC")
		search := []string{"FT.SEARCH", "docs", "@n:[1 1]", "NOCONTENT"}
		if found, err := r.do(search...); err == nil {
			t.Errorf("the search has found %s of 3 documents", found.Elements[0].Text)
		}
		r.eventuallyOn(r.Members[0], "DEL", "doc:1")
		r.await("the other documents are found", func() bool {
			found, err := r.do(search...)
			return err == nil && found.Elements[0].Text == "2"
		})
	})
}
