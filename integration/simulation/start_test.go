package simulation

import (
	"errors"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// A server that cannot open one of its stores stops all its goroutines. Otherwise synctest panics.
func TestFailedStartLeaksNoGoroutines(t *testing.T) {
	for _, dir := range []string{"/meta", "/shard"} {
		t.Run(dir[1:], func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(1, 3, 1, t.TempDir())
				n := c.Members[0]
				tried := false
				n.disk.FS = errorfs.Wrap(n.disk.FS, errorfs.InjectorFunc(func(op errorfs.Op) error {
					if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && strings.Contains(op.Path, dir) {
						tried = true
						return syscall.ENOSPC
					}
					return nil
				}))
				p := &process{node: n, host: c.Net.Host(n.ip), disk: n.disk}
				if _, err := p.start(t.Context()); !errors.Is(err, syscall.ENOSPC) || !tried {
					t.Errorf("the start returns %v, want ENOSPC", err)
				}
			})
		})
	}
}

// newSeparateNodes starts three nodes that each create a cluster, as a package does, and calls use. It leaves them stopped, with
// the configuration of one cluster.
func newSeparateNodes(t *testing.T, use func(*region)) *region {
	r := newRegion(t, 3, 1)
	var addresses []string
	for _, n := range r.Members {
		addresses = append(addresses, n.addr(clientPort))
		n.joinVia = nil
		n.Start()
		r.eventuallyOn(n, "PING")
	}
	use(r)
	for _, n := range r.Members {
		n.Stop()
		n.extraArgs = []string{"--cluster-join", strings.Join(addresses, ","), "--cluster-expect", strconv.Itoa(len(addresses))}
	}
	return r
}

func (r *region) expectRefusedStart(err error, reason string) {
	r.t.Helper()
	if err == nil || !strings.Contains(err.Error(), reason) {
		r.t.Fatalf("the start returns %v, want %q", err, reason)
	}
}

func TestNodesThatRanBeforeTheirConfigurationFormOneCluster(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newSeparateNodes(t, func(r *region) {
			r.eventuallyOn(r.Members[1], "SET", "probe", "1")
			r.eventuallyOn(r.Members[1], "DEL", "probe")
		})
		r.start()
		for _, n := range r.Members { // no member may take itself for a node on its own
			n.Kill()
		}
		r.start()
		if got := r.countLogLines("discarding"); got != 3 {
			t.Errorf("%d clusters were discarded, want 3", got)
		}
	})
}

// Each node has backups of its own empty cluster, so the founder finds those of the others, whichever is elected.
func TestBackupsOfDiscardedClustersDoNotStopTheFounder(t *testing.T) {
	simulate(t, func(t *testing.T) {
		backupTo := []string{"--backup-to", t.TempDir()}
		r := newSeparateNodes(t, func(r *region) {
			for _, n := range r.Members {
				n.Stop()
				n.extraArgs = backupTo
				n.Start()
				r.await("a backup", func() bool {
					status, err := n.status()
					return err == nil && status.Backups != nil && status.Backups.LastOK > 0
				})
			}
		})
		for _, n := range r.Members {
			n.extraArgs = append(n.extraArgs, backupTo...)
		}
		r.start()
	})
}

func TestNodeWithDataIsJoinedByEmptyOnes(t *testing.T) {
	for name, write := range map[string][]string{
		"key":      {"SET", "key", "value"},
		"function": {"FUNCTION", "LOAD", "#!lua name=kept\nredis.register_function('f', function() return 1 end)"},
		"index":    {"FT.CREATE", "kept", "SCHEMA", "title", "TEXT"},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				var id string
				r := newSeparateNodes(t, func(r *region) {
					r.eventuallyOn(r.Members[0], write...)
					id = r.status().ClusterID
				})
				r.Members[0].Start()
				time.Sleep(10 * time.Second)
				if _, err := r.Members[0].Command("PING"); err == nil {
					t.Error("the node serves before it has heard from any other")
				}
				r.start()
				if got := r.status().ClusterID; got != id {
					t.Errorf("the cluster is %s, want %s", got, id)
				}
			})
		})
	}
}

func TestSecondNodeWithDataIsRefused(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newSeparateNodes(t, func(r *region) {
			r.eventuallyOn(r.Members[0], "SET", "owner", "first")
			r.eventuallyOn(r.Members[1], "SET", "owner", "second")
		})
		second := r.Members[1]
		r.Members[0].Start()
		r.Members[2].Start()
		r.eventuallyOn(r.Members[2], "PING")
		r.expectRefusedStart(second.startOnce(second.disk), "belongs to another cluster")
		second.extraArgs = nil
		second.Start()
		r.eventuallyOn(second, "PING")
		if got, err := second.Command("GET", "owner"); err != nil || got.Text != "second" {
			t.Errorf("without cluster-join, the refused node has %q, %v, want its data", got.Text, err)
		}
	})
}

func TestFirstNodeWithANewDiskJoins(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1)
		r.start()
		r.mustDo("SET", "key", "value")
		for _, n := range r.Members { // the leader, and followers
			n.wipeAndRejoin(nil)
			check(t, r.AwaitHealthy())
		}
		r.expect("value", "GET", "key")
	})
}

// The others are down when the first node starts, so it creates a cluster.
func TestLateCallStopsASeparateDatabase(t *testing.T) {
	for _, written := range []bool{false, true} {
		simulate(t, func(t *testing.T) {
			r := newRegion(t, 3, 1)
			r.start()
			r.mustDo("SET", "key", "value")
			r.kill()
			first := r.Members[0]
			first.unwanted.Store(true)
			first.wipeAndRejoin(nil)
			r.eventuallyOn(first, "PING")
			if written {
				r.eventuallyOn(first, "SET", "other", "value")
			}
			each(r.Members, (*Node).Start)
			r.await("the node exits", first.process.hasExited.Load)
			first.Kill()
			<-first.process.done
			if written {
				r.expectRefusedStart(first.startOnce(first.disk), "another cluster has a member at its address")
				return
			}
			r.start()
			r.expect("value", "GET", "key")
		})
	}
}

func TestNodeWithoutItsVolumeIsRefused(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 1, 1, "--backup-to", filepath.Join(t.TempDir(), "backups"))
		r.start()
		r.mustDo("SET", "key", "value")
		r.await("a backup is taken", func() bool {
			backups := r.status().Backups
			return backups != nil && backups.LastOK > 0
		})
		r.expectRefusedStart(r.Members[0].startWithoutVolume(), "set restore-from")
		r.start()
		r.expect("value", "GET", "key")
	})
}

func TestRolledBackVolumeLosesNoWrite(t *testing.T) {
	t.Run("earlier run", func(t *testing.T) { testRolledBackVolume(t, (*Node).snapshotAndRestart) })
	t.Run("current run", func(t *testing.T) { testRolledBackVolume(t, (*Node).snapshotAndContinue) })
}

// A crash looks like a rollback to the node itself, and must not cost its vote.
func TestMajorityServesAfterACrashOfAll(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1, "--replace-after", "0")
		r.start()
		for down := range 3 {
			for range 25 {
				r.eventuallyOn(r.Members[0], "INCR", "counter")
				time.Sleep(time.Second)
			}
			r.kill()
			first, second := r.Members[(down+1)%3], r.Members[(down+2)%3]
			first.Start()
			second.Start()
			r.eventuallyOn(first, "INCR", "counter")
			r.start()
		}
	})
}

func testRolledBackVolume(t *testing.T, takeSnapshot func(*Node) (*disk, error)) {
	for index := range 3 {
		simulate(t, func(t *testing.T) {
			r := newRegion(t, 3, 1, "--replace-after", "0")
			r.start()
			n := r.Members[index]
			snapshot := func() (*disk, error) { return takeSnapshot(n) }
			check(t, n.rollBackAfter(snapshot, func() { r.eventuallyOn(n, "SET", "payment", "received") }))
			time.Sleep(10 * time.Second)
			if reply, err := n.Command("GET", "payment"); err == nil {
				t.Errorf("the nodes that lack the write serve %q", reply.Text)
			}
			r.start()
			r.expect("received", "GET", "payment")
		})
	}
}
