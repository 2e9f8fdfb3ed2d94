package client

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"
)

// With several hosts, the client detects whether they are a sharded cluster, or nodes that act as Sentinels.
func TestTopologyIsDetected(t *testing.T) {
	for name, want := range map[string]struct {
		directives []string
		mode       rueidis.ClientMode
	}{
		"one shard": {nil, rueidis.ClientModeSentinel},
		"slots":     {[]string{"--cluster-enabled", "yes", "--shards", "2"}, rueidis.ClientModeCluster},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newLarder(t, want.directives...)
			t.Cleanup(s.kill)
			db := open(t, fmt.Sprintf("larder://127.0.0.1:%d,127.0.0.1:%[1]d?timeout=%v", s.port, testTimeout))
			defer db.Close()
			c, err := db.link.getConn(t.Context(), true)
			if err != nil {
				t.Fatal(err)
			}
			if mode := c.(*rueidisConn).client.Mode(); mode != want.mode {
				t.Errorf("the mode is %s, want %s", mode, want.mode)
			}
			cache := NewCache[string](db, "", Keep{Near: 10})
			got, err := cache.GetMany(t.Context(), []string{"a", "b", "c", "d"}, upperLoader)
			if err != nil || !maps.Equal(got, map[string]string{"a": "A", "b": "B", "c": "C", "d": "D"}) {
				t.Errorf("GetMany returned %v, %v, want the four ids in upper case", got, err)
			}
			for _, id := range []string{"a", "b", "c", "d"} {
				if _, err := cache.Get(t.Context(), id, failLoader[string](t)); err != nil {
					t.Error(err)
				}
				mustInvalidate(t, cache.Delete, id)
			}
			lock, err := db.Mutex("lock").Lock(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if err := lock.Unlock(); err != nil {
				t.Error(err)
			}
		})
	}
}

// Kills the leader of three nodes. A lock and its token survive, an invalidation takes effect, and callers get values throughout.
func TestFailover(t *testing.T) {
	t.Parallel()
	nodes := threeNodes(t)
	ctx := t.Context()
	db := open(t, nodes.url())
	defer db.Close()
	cache := NewCache[string](db, "", Keep{Near: 10})
	equal(t, "old")(cache.Get(ctx, "k", constLoader("old")))
	mutex := db.Mutex("lock")
	mutex.Life = time.Hour // the election may be slow
	lock, err := mutex.Lock(ctx)
	if err != nil {
		t.Fatal(err)
	}
	nodes.killLeader(t)
	equal(t, "v")(cache.Get(ctx, "another", constLoader("v")))
	mustInvalidate(t, cache.Delete, "k")
	equal(t, "new")(cache.Get(ctx, "k", constLoader("new")))
	if _, err := db.Mutex("lock").TryLock(ctx); err != nil {
		if _, held := errors.AsType[ErrHeld](err); !held {
			t.Error(err)
		}
	} else {
		t.Error("a second client acquired the lock")
	}
	if cause := context.Cause(lock.Context()); cause != nil {
		t.Error("the lock's context ended: ", cause)
	}
	if err := lock.Unlock(); err != nil {
		t.Error(err)
	}
	next, err := db.Mutex("lock").Lock(ctx)
	if err != nil || next.Token() <= lock.Token() {
		t.Errorf("the next Lock returned %v, %v, want a higher token", next, err)
	}
}

// cluster is the nodes of one cluster.
type cluster []*server

func threeNodes(t *testing.T) cluster {
	t.Helper()
	var nodes cluster
	var hosts []string
	for i := range 3 {
		directives := []string{"--cluster-secret", "only for tests", "--cluster-port", strconv.Itoa(freePort(t)),
			"--admin-port", strconv.Itoa(freePort(t))}
		if i > 0 {
			directives = append(directives, "--cluster-join", hosts[0])
		}
		n := newLarder(t, directives...)
		t.Cleanup(func() {
			if n.cmd != nil {
				n.kill()
			}
		})
		nodes, hosts = append(nodes, n), append(hosts, net.JoinHostPort("127.0.0.1", strconv.Itoa(n.port)))
	}
	settled := exec.Command(nodes[0].args[0], "cluster", "wait", "--addr", hosts[0], "--voters", "3", "--settled", "--timeout", testTimeout.String())
	if output, err := settled.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	return nodes
}

func (c cluster) url() string {
	var hosts []string
	for _, n := range c {
		hosts = append(hosts, net.JoinHostPort("127.0.0.1", strconv.Itoa(n.port)))
	}
	return fmt.Sprintf("larder://%s?timeout=%v", strings.Join(hosts, ","), testTimeout)
}

// killLeader kills the current leader.
func (c cluster) killLeader(t *testing.T) {
	t.Helper()
	var master []any
	eventually(t, "there is a leader", func() bool {
		master, _ = c[0].ask(t, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", defaultMaster).([]any)
		return len(master) == 2
	})
	for _, n := range c {
		if strconv.Itoa(n.port) == master[1] {
			n.kill()
		}
	}
}
