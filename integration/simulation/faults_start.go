package simulation

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing/fstest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/integration/history"
)

// emptyVolume erases a node's disk, and starts it without cluster-join, like the first node of a cluster. It must join all the same.
func emptyVolume(c *Cluster, s history.Step, _ *rand.Rand) (string, func()) {
	n := c.Members[s.Nodes[0]]
	if !c.requireIntact("before a volume is emptied") {
		return skipped + " emptied-volume: the cluster is not intact", noUndo
	}
	n.wipeAndRejoin(nil)
	return n.name() + " starts with an empty volume and without cluster-join", func() {
		if err := c.AwaitHealthy(); err != nil {
			c.fail(fmt.Errorf("after the volume of %s was emptied: %w", n.name(), err))
		}
	}
}

// unmountVolume starts a single node once without its volume. Its backups must keep it from serving.
func unmountVolume(c *Cluster, _ history.Step, _ *rand.Rand) (string, func()) {
	n := c.Members[0]
	if r, err := n.status(); err != nil || r.Backups == nil || r.Backups.LastOK == 0 {
		return skipped + " unmounted-volume: there is no backup", noUndo
	}
	if n.startWithoutVolume() == nil {
		c.fail(errors.New("a node serves an empty database beside its backups"))
	}
	return "the volume of " + n.name() + " is not mounted", n.Start
}

// Files of Redis: an RDB file with one key and no checksum, and the cluster-config-file of one of two masters.
const (
	redisDump  = "REDIS0009\xfe\x00\x00\x05stray\x011\xff\x00\x00\x00\x00\x00\x00\x00\x00"
	redisNodes = "aa 10.9.0.1:6379@16379 myself,master - 0 0 1 connected 0-100\nbb 10.9.0.2:6379@16379 master - 0 0 2 connected 101-16383\n"
)

// addRedisDump restarts a node beside an RDB file that it has not imported. A single node must refuse to start, and a member of
// a cluster must set the file aside. The workloads find any loss of the node's own data.
func addRedisDump(c *Cluster, s history.Step, _ *rand.Rand) (string, func()) {
	n := c.Members[s.Nodes[0]]
	if !c.requireIntact("before files of Redis appear") {
		return skipped + " redis-dump: the cluster is not intact", noUndo
	}
	if err := n.restartBesideDump(); err != nil {
		c.fail(fmt.Errorf("%s beside a dump.rdb: %w", n.name(), err))
	}
	return n.name() + " starts beside a dump.rdb", n.Start
}

func (n *Node) restartBesideDump() error {
	n.Stop()
	<-n.process.done
	path := filepath.Join(n.dataDir(), "dump.rdb")
	if err := os.WriteFile(path, []byte(redisDump), 0o600); err != nil {
		return err
	}
	if len(n.cluster.Members) == 1 {
		return errors.Join(wantRefusal(n.startOnce(n.disk), "files of Redis that may be newer"), os.Remove(path))
	}
	n.Start()
	if err := n.cluster.AwaitHealthy(); err != nil {
		return err
	}
	_, err := os.Stat(path + ".ignored")
	return err
}

// swapRedisCluster starts a single node once on the volume of one master of a Redis Cluster. It must not serve that part.
func swapRedisCluster(c *Cluster, _ history.Step, _ *rand.Rand) (string, func()) {
	n := c.Members[0]
	err := n.startWithOtherVolume(fstest.MapFS{"dump.rdb": {Data: []byte(redisDump)}, "nodes.conf": {Data: []byte(redisNodes)}})
	if err := wantRefusal(err, "nodes of a Redis Cluster"); err != nil {
		c.fail(fmt.Errorf("in place of a master of a Redis Cluster: %w", err))
	}
	return n.name() + " starts on the volume of a Redis Cluster", n.Start
}

// wantRefusal returns an error unless the result of a start names a cause.
func wantRefusal(result error, cause string) error {
	if result == nil || !strings.Contains(result.Error(), cause) {
		return fmt.Errorf("the start has returned %v, want a refusal with %q", result, cause)
	}
	return nil
}

// startWithoutVolume is startWithOtherVolume for an empty directory.
func (n *Node) startWithoutVolume() error { return n.startWithOtherVolume(fstest.MapFS{}) }

// startWithOtherVolume stops the node, and returns the result of one start in a directory with the given files. It leaves the node
// stopped, with its own volume.
func (n *Node) startWithOtherVolume(files fs.FS) error {
	n.Stop()
	<-n.process.done
	n.generation++
	defer func() { n.generation-- }()
	if err := os.CopyFS(n.dataDir(), files); err != nil {
		return err
	}
	return errors.Join(n.startOnce(newDisk(vfs.NewCrashableMem(), n.cluster.latency)), os.RemoveAll(n.dataDir()))
}

// startOnce starts a server on a node that is down, and stops it again.
func (n *Node) startOnce(d *disk) error {
	ctx, cancel := context.WithTimeout(context.Background(), recoveryTimeout)
	defer cancel()
	p := &process{node: n, host: n.cluster.Net.Host(n.ip), disk: d}
	srv, err := p.start(ctx)
	if err != nil {
		return err
	}
	srv.Stop(false)
	return srv.Wait()
}

// rollBackVolume returns a node to a snapshot from its current run, or from before its last restart. No write may be lost.
func rollBackVolume(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	n := c.Members[s.Nodes[0]]
	if !c.requireIntact("before a snapshot") {
		return skipped + " rolled-back-volume: the cluster is not intact", noUndo
	}
	snapshot := []func() (*disk, error){n.snapshotAndRestart, n.snapshotAndContinue}[rng.IntN(2)]
	if err := n.rollBackAfter(snapshot, func() { time.Sleep(randomDuration(rng, time.Second)) }); err != nil {
		c.fail(fmt.Errorf("the volume of %s cannot be rolled back: %w", n.name(), err))
	}
	return "the volume of " + n.name() + " is rolled back", func() {
		each(c.Members, (*Node).Start)
		c.requireIntact("after a rollback")
	}
}

func (n *Node) snapshotDir() string { return n.dataDir() + "-snapshot" }

// copyVolume copies the real files to snapshotDir, and returns a copy of the simulated ones.
func (n *Node) copyVolume() (*disk, error) {
	return n.disk.afterCrash(100, 0), os.CopyFS(n.snapshotDir(), os.DirFS(n.dataDir()))
}

// snapshotAndRestart calls copyVolume while the node is stopped, and starts it again.
func (n *Node) snapshotAndRestart() (*disk, error) {
	n.Stop()
	snapshot, err := n.copyVolume()
	return snapshot, errors.Join(err, n.startAndAnnounce())
}

func (n *Node) startAndAnnounce() error {
	n.Start()
	err := n.cluster.AwaitHealthy()
	time.Sleep(3 * time.Second) // for the others to record the restart
	return err
}

// snapshotAndContinue calls copyVolume while the node runs, and lets the others record its progress after a write.
func (n *Node) snapshotAndContinue() (*disk, error) {
	time.Sleep(time.Nanosecond) // all other goroutines are then blocked, so no real file is being replaced
	snapshot, err := n.copyVolume()
	if err != nil {
		return nil, err
	}
	if _, err := n.Command("SET", "after-the-snapshot", "", "PX", "1"); err != nil { // then only a restart reveals the rollback
		n.Stop()
		return snapshot, n.startAndAnnounce()
	}
	time.Sleep(25 * time.Second)
	return snapshot, nil
}

// rollBackAfter calls takeSnapshot, and proceeds like loseVolumeAfter. The node returns with the snapshot.
func (n *Node) rollBackAfter(takeSnapshot func() (*disk, error), write func()) error {
	snapshot, err := takeSnapshot()
	if err != nil {
		return err
	}
	n.returnWithMinority(write, func() {
		n.Kill()
		<-n.process.done
		n.disk = snapshot
		err = errors.Join(os.RemoveAll(n.dataDir()), os.Rename(n.snapshotDir(), n.dataDir()))
	})
	return err
}
