package simulation

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/integration/history"
	"github.com/larder-db/larder/integration/nodes"
)

// simulate runs a test in simulated time, from the present on.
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

// region is a cluster on a network of its own, for tests that follow a script. Its methods fail the test.
type region struct {
	*Cluster
	t *testing.T
}

// newRegion prepares a cluster whose servers get some more arguments. No server runs yet.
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

// start starts the nodes that are down, and waits until the cluster is whole.
func (r *region) start() {
	r.t.Helper()
	for _, n := range r.Members {
		n.Start()
	}
	check(r.t, eventually("the cluster is not whole", func() error {
		if err := r.Err(); err != nil {
			r.t.Fatal(err)
		}
		if report, err := r.Members[0].status(); err == nil && len(report.Nodes) < len(r.Members) {
			return errors.New("nodes are missing")
		}
		return r.checkHealthy()
	}))
}

// kill kills all nodes at the same moment.
func (r *region) kill() {
	for _, n := range r.Members {
		n.Kill()
	}
}

// wipe stops all nodes, and gives them empty disks and other arguments.
func (r *region) wipe(directives ...string) {
	for _, n := range r.Members {
		n.Stop()
		n.generation, n.disk, n.extraArgs = n.generation+1, newDisk(vfs.NewCrashableMem(), r.latency), directives
	}
}

func (r *region) await(what string, done func() bool) {
	r.t.Helper()
	check(r.t, eventually("this has not happened", func() error {
		if done() {
			return nil
		}
		return errors.New(what)
	}))
}

// call uses the admin API of the first node.
func (r *region) call(method, path string, body, out any) {
	r.t.Helper()
	api, end := r.Members[0].admin()
	defer end()
	ctx, cancel := context.WithTimeout(r.t.Context(), time.Minute)
	defer cancel()
	check(r.t, api.Call(ctx, method, path, body, out))
}

func (r *region) status() cluster.Report {
	r.t.Helper()
	report, err := r.Members[0].status()
	check(r.t, err)
	return report
}

// info is a field of the node's INFO; "": it has none, or does not answer.
func (n *Node) info(field string) string {
	reply, _ := n.Command("INFO", "everything")
	_, rest, _ := strings.Cut(reply.Text, "\n"+field+":")
	value, _, _ := strings.Cut(rest, "\r\n")
	return value
}

func (r *region) info(field string) string { return r.Members[0].info(field) }

// regionClient follows redirections, and keeps its connections.
type regionClient struct {
	cluster *Cluster
	conns   map[int]history.Conn
	first   int // the node that gets each command first
}

func (r *region) client() *regionClient {
	return &regionClient{cluster: r.Cluster, conns: map[int]history.Conn{}}
}

func (c *regionClient) close() {
	for _, conn := range c.conns {
		_ = conn.Close()
	}
}

// do sends a command to the first node, and again while it is redirected or is to be tried again.
func (c *regionClient) do(args ...string) (nodes.Reply, error) {
	for at, end := c.first, time.Now().Add(commandTimeout); ; {
		if c.conns[at] == nil {
			conn, err := c.cluster.Dial(at)
			if err != nil {
				return nodes.Reply{}, err
			}
			c.conns[at] = conn
		}
		replies, err := c.conns[at].Do(commandTimeout, args)
		if err != nil {
			_ = c.conns[at].Close()
			delete(c.conns, at)
			return nodes.Reply{}, err
		}
		if !replies[0].IsError() {
			return replies[0], nil
		}
		switch words := strings.Fields(replies[0].Text); {
		case time.Now().After(end):
			return nodes.Reply{}, errors.New(replies[0].Text)
		case words[0] == "MOVED":
			at = max(c.cluster.NodeIndex(words[2]), 0)
		case words[0] == "TRYAGAIN" || words[0] == "CLUSTERDOWN":
			time.Sleep(100 * time.Millisecond)
		default:
			return nodes.Reply{}, errors.New(replies[0].Text)
		}
	}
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

// expectError wants an error with a code.
func (r *region) expectError(code string, args ...string) {
	r.t.Helper()
	if _, err := r.do(args...); !strings.HasPrefix(cmp.Or(err, errors.New("")).Error(), code+" ") {
		r.t.Errorf("%q: %v, want %s", args, err, code)
	}
}

// keys lists the keys of all shards. Each node answers for the shards that it leads, so it is repeated if a leader has changed meanwhile.
func (r *region) keys() (keys map[string]bool) {
	r.t.Helper()
	terms := func() (list []uint64) { // 0: no leader
		for _, g := range r.status().Groups {
			list = append(list, g.Term)
		}
		return list
	}
	r.await("the leaders stay", func() bool {
		before := terms()
		keys = map[string]bool{}
		for _, n := range r.Members {
			reply, err := n.Command("KEYS", "*")
			if err != nil && !strings.Contains(err.Error(), "this node is a replica") { // it leads no shard
				return false
			}
			for _, key := range reply.Elements {
				keys[key.Text] = true
			}
		}
		return !slices.Contains(before, 0) && slices.Equal(before, terms())
	})
	return keys
}
