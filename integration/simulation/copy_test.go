package simulation

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/integration/history"
	"github.com/larder-db/larder/internal/test/damage"
	"github.com/larder-db/larder/internal/test/long"
)

// newCopyRegion is newPaddedRegion with truncated logs. It returns the leader, and a follower to be wiped.
func newCopyRegion(t *testing.T) (r *region, leader, follower *Node) {
	r = newPaddedRegion(t)
	r.compact()
	return r, r.leader(), r.follower()
}

// interruptCopy wipes a follower, and returns at the given write of a step of its copy.
func (r *region) interruptCopy(leader, follower *Node, step string, write int) {
	r.t.Helper()
	if !follower.wipeUntilWrite(leader, step, write, time.Microsecond) {
		r.t.Fatalf("the copy has fewer than %d writes", write)
	}
}

// expectCopied checks that a wiped node has received all data, and that no node has files of the copy left.
func (r *region) expectCopied(n *Node) {
	r.t.Helper()
	r.await("the write is accepted", func() bool { _, err := r.do("SET", "after", "the copy"); return err == nil })
	r.requireIntact("after the copy")
	check(r.t, awaitSameData(r.Members))
	check(r.t, r.awaitIntact(history.ScrubTimeout))
	r.expect(paddingValue(7), "GET", "padding7")
	for _, other := range r.Members {
		r.await("the files of the copy are removed", func() bool {
			return !other.hasPinnedFiles() && len(damage.Files(other.disk.files, other.dataDir(), "*-*.sst", "*-*.val")) == 0
		})
	}
	if keys := n.info("db0"); !strings.HasPrefix(keys, fmt.Sprintf("keys=%d,", damageKeys+paddingKeys+1)) {
		r.t.Errorf("%s has %s", n.name(), keys)
	}
}

// lastSentBytes returns the bytes of the last attempt in which a node has sent all files, or -1.
func (n *Node) lastSentBytes() int {
	matches := regexp.MustCompile(`files have been sent.* bytes=(\d+)`).FindAllStringSubmatch(n.output.String(), -1)
	if len(matches) == 0 {
		return -1
	}
	bytes, _ := strconv.Atoi(matches[len(matches)-1][1]) // the pattern has matched
	return bytes
}

func TestRestartedReplicaResumesItsCopy(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r, leader, n := newCopyRegion(t)
		r.interruptCopy(leader, n, receivingFiles, 120)
		n.crash(0, 1)
		r.expect("OK", "SET", "after", "the crash")
		r.on(leader, "SAVE")
		n.Start()
		r.expectResumed(leader, n)
		if strings.Contains(n.output.String(), "before its checkpoint") {
			t.Error("the new replica warns of lost entries")
		}
	})
}

// expectResumed checks that a node has been copied as files, and that the last attempt has sent only some of them.
func (r *region) expectResumed(leader, n *Node) {
	r.t.Helper()
	r.expectCopied(n)
	if sent := leader.lastSentBytes(); sent <= 0 || sent > paddingKeys*paddingValueSize*9/10 || !strings.Contains(n.output.String(), "as=files") {
		r.t.Errorf("the last attempt has sent %d bytes of a store of %d", sent, paddingKeys*paddingValueSize)
	}
}

func TestCopyResumesAfterAResetWhileTheSenderCompacts(t *testing.T) {
	long.Test(t, "simulates a cluster")
	simulate(t, func(t *testing.T) {
		r, leader, n := newCopyRegion(t)
		if !n.wipeUntilWrite(leader, receivingFiles, 120, 15*time.Second) {
			t.Fatal("no files are copied")
		}
		r.Net.resetConnections(n.ip, leader.ip)
		for i := range damageKeys / 4 {
			r.expect("OK", "SET", damageKey(i), damageValue(i+1))
		}
		r.on(leader, "COMPACT")
		r.expectResumed(leader, n)
	})
}

func TestCopyThatOutlastsTheLogSendsOnlyTheChanges(t *testing.T) {
	long.Test(t, "simulates a cluster")
	simulate(t, func(t *testing.T) {
		r, leader, n := newCopyRegion(t)
		r.on(leader, "CONFIG", "SET", "maxdisk", "32mb") // a quarter of it may be retained
		if !n.wipeUntilWrite(leader, receivingFiles, 1, 30*time.Second) {
			t.Fatal("no files are copied")
		}
		value, random := make([]byte, 500_000), rand.NewChaCha8([32]byte{})
		for range 20 {
			_, _ = random.Read(value) // it never fails
			r.expect("OK", "SET", "after", string(value))
		}
		r.expect("OK", "SET", "after", "the writes")
		r.on(leader, "COMPACT")
		r.expectResumed(leader, n)
		if !strings.Contains(leader.output.String(), "the log has grown too much") {
			t.Error("the first attempt has not reached the limit")
		}
	})
}

func TestDamageOfTheSenderIsRepairedInsteadOfCopied(t *testing.T) {
	long.Test(t, "simulates a cluster")
	simulate(t, func(t *testing.T) {
		r, leader, n := newCopyRegion(t)
		check(t, damage.Text(leader.disk.files, damage.StoreFiles(leader.disk.files, leader.dataDir()), paddingValue(7)[:200]))
		r.damaged = leader
		n.wipeAndRejoin(leader)
		r.await("the damage is found", func() bool { return strings.Contains(n.output.String(), "cannot be copied: the sender's") })
		r.expectCopied(n)
		if repairs := n.info("larder_repairs"); repairs != "0" {
			t.Errorf("the new replica has needed %s repairs", repairs)
		}
	})
}

// The move has three writes in the old store's directory: two removals, and the rename between them.
func TestCopySurvivesACrashWhileTheStoreIsMoved(t *testing.T) {
	for _, write := range long.Or([]int{1, 2, 3}, []int{2}) {
		for _, kept := range long.Or([]int{0, 50, 100}, []int{50}) {
			t.Run(fmt.Sprintf("write %d, %d%% kept", write, kept), func(t *testing.T) {
				simulate(t, func(t *testing.T) {
					r, leader, n := newCopyRegion(t)
					r.interruptCopy(leader, n, movingStore, write)
					n.crash(kept, uint64(write))
					n.Start()
					r.expectCopied(n)
				})
			})
		}
	}
}

func TestCopySurvivesFaultsOnBothSides(t *testing.T) {
	long.Test(t, "simulates thirty clusters")
	for seed := range uint64(2) {
		for i, fault := range copyFaults {
			for _, c := range []struct {
				name, step string
				writes     int // the fault comes at one of the step's first writes
				hitsSender bool
			}{{"a sender that pins", sendingFiles, 10, true}, {"a sender", receivingFiles, 1, true}, {"a receiver", receivingFiles, 100, false}} {
				t.Run(fmt.Sprintf("%s of %s, seed %d", fault, c.name, seed), func(t *testing.T) {
					simulate(t, func(t *testing.T) {
						r, leader, n := newCopyRegion(t)
						rng, victim := rand.New(rand.NewPCG(seed, uint64(i))), n
						if r.interruptCopy(leader, n, c.step, 1+rng.IntN(c.writes)); c.hitsSender {
							victim = leader
						}
						description, undo := disturb(r.Cluster, victim, fault, rng)
						t.Log(description)
						time.Sleep(3 * time.Second)
						undo()
						r.expectCopied(n)
					})
				})
			}
		}
	}
}

// reportFree makes a node's disk report the given free space of 2 GiB.
func (n *Node) reportFree(bytes uint64) {
	n.disk.files.TestingSetDiskUsage(vfs.DiskUsage{TotalBytes: 2 << 30, UsedBytes: 2<<30 - bytes, AvailBytes: bytes})
}

func TestSenderReleasesItsFilesLongBeforeItsDiskIsFull(t *testing.T) {
	long.Test(t, "simulates a cluster")
	simulate(t, func(t *testing.T) {
		r, leader, n := newCopyRegion(t)
		leader.reportFree(1 << 30)
		r.interruptCopy(leader, n, receivingFiles, 1)
		leader.reportFree(500 << 20)
		r.expectCopied(n)
		if !strings.Contains(leader.output.String(), "releases the files") || !strings.Contains(n.output.String(), "as=files") {
			t.Error("want an attempt that ends for lack of space, and then one that sends the files")
		}
	})
}

func TestCopyResumesAfterTheSenderWasBrieflyFull(t *testing.T) {
	long.Test(t, "simulates a cluster")
	simulate(t, func(t *testing.T) {
		r, leader, n := newCopyRegion(t)
		if !n.wipeUntilWrite(leader, receivingFiles, 120, time.Second) {
			t.Fatal("no files are copied")
		}
		leader.reportFree(0)
		r.Net.resetConnections(n.ip, leader.ip)
		time.Sleep(10 * time.Second)
		leader.reportFree(1 << 30)
		r.expectResumed(leader, n)
	})
}
