package integration

import (
	"crypto/rand"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// catchUp is a cluster of three nodes, of which one is made to miss more than the log.
type catchUp struct {
	t         testing.TB
	returning *nodes.Server
	others    []*nodes.Server
	client    *redis.Client // of one of the others
}

func newCatchUp(t testing.TB, members []*nodes.Server) *catchUp {
	return &catchUp{t: t, returning: members[2], others: members[:2], client: newClient(t, members[0])}
}

// write sets keys to incompressible values, about a megabyte at a time.
func (c *catchUp) write(keys, valueSize int) {
	for key := 0; key < keys; {
		var pairs []any
		for bytes := 0; key < keys && bytes < 1<<20; bytes += valueSize {
			value := make([]byte, valueSize)
			rand.Read(value)
			pairs = append(pairs, "key:"+strconv.Itoa(key), value)
			key++
		}
		eventually(c.t, "the write is accepted", func() bool { return c.client.MSet(c.t.Context(), pairs...).Err() == nil })
	}
}

func (c *catchUp) info(n *nodes.Server, field string) string {
	client := newClient(c.t, n)
	defer client.Close()
	_, rest, _ := strings.Cut(client.Info(c.t.Context(), "everything").Val(), "\n"+field+":")
	value, _, _ := strings.Cut(rest, "\r\n")
	return value
}

// missLog stops the node, and drops the entries that it misses.
func (c *catchUp) missLog() {
	c.returning.Terminate()
	c.write(40, 100<<10)
	for _, n := range c.others {
		client := newClient(c.t, n)
		eventually(c.t, "the node has a checkpoint", func() bool { return client.Save(c.t.Context()).Err() == nil })
		eventually(c.t, "a compaction starts", func() bool { return client.Do(c.t.Context(), "COMPACT").Err() == nil })
		eventually(c.t, "it ends", func() bool { return c.info(n, "larder_compact_in_progress") == "0" })
	}
}

// restart starts the node, waits until it has all writes, and returns its output.
func (c *catchUp) restart() string {
	c.returning.Start()
	eventually(c.t, "the node has caught up", func() bool {
		return strings.Contains(c.returning.Output(), installedMessage) &&
			c.info(c.returning, "raft_committed_index") == c.info(c.others[0], "raft_committed_index")
	})
	return c.returning.Output()
}

const installedMessage = `a snapshot has been installed" shard=1`

func TestReturningNodeCatchesUpAmongMixedReleases(t *testing.T) {
	long.Test(t, "builds the last release, and copies a store")
	for _, isUpgraded := range []bool{true, false} {
		t.Run(fmt.Sprintf("the returning node is upgraded: %t", isUpgraded), func(t *testing.T) {
			members := startReleasedCluster(t, nodes.LastRelease)
			c := newCatchUp(t, members)
			upgraded := c.others
			if isUpgraded {
				upgraded = members[2:]
			}
			for _, m := range upgraded {
				m.Terminate()
				m.Program = larderProgram
				m.Start()
				awaitSettled(t, m, 3)
			}
			c.write(400, 100<<10) // a smaller store would never be sent as files
			c.missLog()
			output := c.restart()
			awaitSettled(t, members[0], 3)
			if copies := strings.Count(output, installedMessage); copies != 1 || strings.Contains(output, "as=files") != isUpgraded {
				t.Errorf("got %d copies, want one, of files if the node is upgraded:\n%s", copies, output)
			}
			awaitSameDigests(t, members)
		})
	}
}

// BenchmarkReturningNode times a node that has missed more than the log, from its start until it has all writes.
func BenchmarkReturningNode(b *testing.B) {
	for _, size := range []struct{ keys, valueSize int }{{1_000_000, 100}, {25_000, 10_000}} {
		b.Run(fmt.Sprintf("%d values of %d bytes", size.keys, size.valueSize), func(b *testing.B) {
			c := newCatchUp(b, startMembers(b, 3, "--appendfsync", "everysec", "--maxmemory", "256mb"))
			c.write(size.keys, size.valueSize)
			for b.Loop() {
				b.StopTimer()
				c.missLog()
				b.StartTimer()
				c.restart()
			}
		})
	}
}
