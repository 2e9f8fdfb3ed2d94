package simulation

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/internal/test/long"
)

const movedKeys = 12

// setMovedKeys writes a value to keys of all shards.
func (r *region) setMovedKeys(value string) {
	r.t.Helper()
	for i := range movedKeys {
		r.await("the write is accepted", func() bool { _, err := r.do("SET", fmt.Sprint("key", i), value); return err == nil })
	}
}

// expectMovedKeys checks that the running nodes are listed at their addresses, and that the keys of setMovedKeys have a value.
func (r *region) expectMovedKeys(want string) {
	r.t.Helper()
	check(r.t, eventually("the addresses are not committed", r.checkAddresses))
	for i := range movedKeys {
		r.await("the key is served", func() bool { _, err := r.do("GET", fmt.Sprint("key", i)); return err == nil })
		r.expect(want, "GET", fmt.Sprint("key", i))
	}
}

func TestClusterServesAfterAChangeOfAddresses(t *testing.T) {
	sizes := []struct{ nodes, shards, moved int }{{3, 1, 3}, {3, 3, 2}, {3, 3, 3}, {7, 7, 7}, {5, 5, 2}}
	stops := []struct {
		name string
		stop func(*Node)
	}{{"killed", (*Node).Kill}, {"stopped", (*Node).Stop}} // only a stop leaves a checkpoint of the metadata
	for i, size := range sizes {
		for j, change := range addressChanges {
			for k, s := range stops {
				if !long.All() && (i >= len(addressChanges) || j != i || k != i%2) {
					continue
				}
				t.Run(fmt.Sprintf("%s for %d of %d %s nodes with %d shards", change.name, size.moved, size.nodes, s.name, size.shards), func(t *testing.T) {
					simulate(t, func(t *testing.T) {
						r := newRegion(t, size.nodes, size.shards, "--replace-after", "600")
						r.start()
						for round := range long.Or(2, 1) {
							r.setMovedKeys(fmt.Sprint(round))
							moved := r.Members[:size.moved]
							each(moved, s.stop)
							r.readdress(moved, change)
							each(moved, (*Node).Start)
							started := time.Now()
							r.expectMovedKeys(fmt.Sprint(round))
							t.Logf("all keys are served after %v", time.Since(started).Round(time.Second))
							check(t, r.AwaitHealthy())
						}
					})
				})
			}
		}
	}
}

// The quorum needs a node that has taken the address of a member that is down. That member stays a member, and returns later.
func TestNodeTakesTheAddressOfAMemberThatIsDown(t *testing.T) {
	long.Test(t, "simulates a cluster")
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1)
		r.start()
		r.setMovedKeys("before")
		moved := r.Members[1:]
		each(moved, (*Node).Kill)
		r.readdress(moved, addressChanges[2])
		moved[0].Start()
		r.expectMovedKeys("before")
		r.await("the absent node is gone", func() bool {
			return slices.ContainsFunc(r.status().Nodes, func(n status.NodeReport) bool { return n.State == metadata.NodeGone })
		})
		time.Sleep(10 * time.Second)
		r.setMovedKeys("after")
		r.start()
		r.expectMovedKeys("after")
	})
}

// copyVolumes returns a cluster on the same network, whose machines have snapshots of the volumes of the first count nodes.
func (r *region) copyVolumes(count int) *region {
	clone := newRegion(r.t, count, r.shards, r.Members[0].extraArgs...)
	clone.Net, clone.clients = r.Net, r.clients
	for i, n := range clone.Members {
		original := r.Members[i]
		n.ip, n.disk = fmt.Sprint("127.3.0.", i+1), original.disk.afterCrash(100, 0)
		check(r.t, os.CopyFS(n.dataDir(), os.DirFS(original.dataDir())))
		check(r.t, n.disk.files.MkdirAll(n.dir, 0o700))
		check(r.t, n.disk.files.Rename(original.dataDir(), n.dataDir()))
	}
	return clone
}

// separate cuts all links between two clusters.
func (r *region) separate(other *region) (undo func()) {
	var links [][2]string
	for _, a := range r.Members {
		for _, b := range other.Members {
			links = append(links, [2]string{a.ip, b.ip}, [2]string{b.ip, a.ip})
		}
	}
	return r.setLinks(LinkState{Cut: true}, links...)
}

// Copies that start behind a firewall cannot be told from a cluster that has moved. When it opens, they still know the address of
// each member that was not copied, and have higher terms than production.
func TestCopiesThatStartedInIsolationStayApart(t *testing.T) {
	for _, copied := range long.Or([]int{2, 3}, []int{2}) {
		t.Run(fmt.Sprint(copied, " copies"), func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				production := newRegion(t, 3, 1, "--replace-after", "600")
				production.start()
				production.setMovedKeys("production")
				staging := production.copyVolumes(copied)
				connect := production.separate(staging)
				each(staging.Members, (*Node).Start)
				staging.expectMovedKeys("production")
				staging.setMovedKeys("staging")
				time.Sleep(10 * time.Second) // a copy that still has no leader would ask production, and exit

				connect()
				time.Sleep(15 * time.Second)
				for _, n := range staging.status().Nodes {
					if n.Answers && !strings.HasPrefix(n.Peer, "127.3.") {
						t.Errorf("the member at %s answers the copies", n.Peer)
					}
				}
				for _, n := range production.Members[:long.Or(2, 1)] { // the copies stay refused while their originals are down
					n.Stop()
					time.Sleep(15 * time.Second)
					production.start()
				}
				production.expectMovedKeys("production")
				check(t, awaitSameData(production.Members))
				staging.expectMovedKeys("staging")
				if output := production.Members[2].output.String(); copied == 2 && !strings.Contains(output, "runs on a copy") {
					t.Error("the member that was not copied has refused no connection")
				}
				production.separate(staging) // the copies lose their leader while they stop, and would then ask production and exit
			})
		})
	}
}

func TestNodeWithAWrongAddressIsNotAdmitted(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 2, 1)
		first, second := r.Members[0], r.Members[1]
		second.extraArgs = []string{"--cluster-announce-bus-port", "1"}
		first.Start()
		second.Start()
		<-second.process.done
		if err := r.Err(); err == nil || !strings.Contains(err.Error(), "cannot reach this node at "+second.addr(1)) {
			t.Errorf("the start has ended with %v", err)
		}
		if nodes := r.status().Nodes; len(nodes) != 1 {
			t.Errorf("the cluster has %d nodes, want 1", len(nodes))
		}
		r.failures = nil
		second.Stop()
		second.extraArgs = nil
		r.start()
	})
}
