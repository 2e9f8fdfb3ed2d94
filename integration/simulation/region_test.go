package simulation

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/integration/nodes"
)

// simulate runs a test in simulated time, starting at the present.
func simulate(t *testing.T, test func(t *testing.T)) {
	t.Helper()
	requireSimulatedLocks(t)
	present := time.Now()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(present))
		test(t)
	})
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// region is a cluster on its own network, for tests with a fixed scenario. Its methods fail the test on errors.
type region struct {
	*Cluster
	t *testing.T
}

// newRegion creates a cluster whose servers get additional directives, without starting them.
func newRegion(t *testing.T, count, shards int, directives ...string) *region {
	t.Helper()
	r := &region{newCluster(1, count, shards, t.TempDir()), t}
	r.Net.baseDelay, r.latency.maxSync, r.latency.busyOneIn = 2*time.Millisecond, time.Millisecond, 0
	for _, n := range r.Members {
		n.extraArgs = directives
	}
	t.Cleanup(func() {
		r.close()
		if err := r.Err(); err != nil {
			t.Error(err)
		}
		for _, n := range r.Members {
			if text := n.output.String(); t.Failed() {
				t.Logf("%s of %s:\n%s", n.name(), n.extraArgs, text[max(len(text)-3000, 0):])
			}
		}
	})
	return r
}

// start starts the nodes that are down, and waits until the cluster is healthy.
func (r *region) start() {
	r.t.Helper()
	check(r.t, r.Cluster.start())
}

// kill kills all nodes at once.
func (r *region) kill() {
	for _, n := range r.Members {
		n.Kill()
	}
}

// wipe stops all nodes, and gives them empty disks and new directives.
func (r *region) wipe(directives ...string) {
	for _, n := range r.Members {
		n.Stop()
		n.generation, n.disk, n.extraArgs = n.generation+1, newDisk(vfs.NewCrashableMem(), r.latency), directives
	}
}

func (r *region) await(what string, done func() bool) {
	r.t.Helper()
	check(r.t, eventually("the condition is not met", func() error {
		if done() {
			return nil
		}
		return errors.New(what)
	}))
}

// call uses the admin API of the first node.
func (r *region) call(method, path string, body, out any) {
	r.t.Helper()
	api, closeIdle := r.Members[0].admin()
	defer closeIdle()
	ctx, cancel := context.WithTimeout(r.t.Context(), time.Minute)
	defer cancel()
	check(r.t, api.Call(ctx, method, path, body, out))
}

func (r *region) status() status.Report {
	r.t.Helper()
	report, err := r.Members[0].status()
	check(r.t, err)
	return report
}

func (r *region) info(field string) string { return r.Members[0].info(field) }

// client returns a client that starts with the first node.
func (r *region) client() *client {
	c := r.newClient(0)
	c.timeout = commandTimeout
	return c
}

func (r *region) do(args ...string) (nodes.Reply, error) {
	c := r.client()
	defer c.close()
	return c.do(args...)
}

func (r *region) mustDo(args ...string) nodes.Reply {
	r.t.Helper()
	reply, err := r.do(args...)
	if err != nil {
		r.t.Fatalf("%q: %v", args, err)
	}
	return reply
}

func (r *region) expect(want string, args ...string) {
	r.t.Helper()
	if got := r.mustDo(args...).Text; got != want {
		r.t.Fatalf("%q: %q, want %q", args, got, want)
	}
}

// expectError checks that a command fails with the given error code.
func (r *region) expectError(code string, args ...string) {
	r.t.Helper()
	if _, err := r.do(args...); !strings.HasPrefix(cmp.Or(err, errors.New("")).Error(), code+" ") {
		r.t.Errorf("%q: %v, want %s", args, err, code)
	}
}

// keys returns the keys of all shards.
func (r *region) keys() map[string]bool {
	r.t.Helper()
	c := r.client()
	defer c.close()
	keys, err := c.keys("*")
	check(r.t, err)
	return keys
}
