package integration

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/internal/test/long"
)

// judge is a client library that uses a server or a cluster in which the test has stored 300 keys. The library's program prints a line for each
// step: how many keys SCAN finds, what DBSIZE returns, how many replies of a pipeline are right that is sent whole before the first is read, how
// many keys the replicas have, the message that a subscriber receives, and what DBSIZE returns after FLUSHALL.
type judge struct {
	name    string
	command func(t *testing.T) []string // runs the library's program; nil: it is run
	run     func(t *testing.T, topology string, pipeline int, nodes []string, say func(step string, result any)) error
}

var judges = []judge{
	{name: "go-redis", run: judgeGoRedis},
	{name: "rueidis", run: judgeRueidis},
	{name: "redis-py", command: func(t *testing.T) []string {
		for _, python := range []string{"python3", "/usr/bin/python3"} {
			if exec.Command(python, "-c", "import redis").Run() == nil {
				return []string{python, "testdata/libraries/redis_py.py"}
			}
		}
		return lacksLibrary(t, "redis-py")
	}},
	{name: "phpredis", command: func(t *testing.T) []string {
		if exec.Command("php", "-r", "exit(extension_loaded('redis') ? 0 : 1);").Run() != nil {
			return lacksLibrary(t, "phpredis")
		}
		return []string{"php", "testdata/libraries/phpredis.php"}
	}},
	{name: "redis-rb", command: func(t *testing.T) []string {
		if exec.Command("ruby", "-e", "require 'redis'").Run() != nil {
			return lacksLibrary(t, "redis-rb")
		}
		return []string{"ruby", "testdata/libraries/redis_rb.rb"}
	}},
	{name: "ioredis", command: func(t *testing.T) []string { return nodeProgram(t, "ioredis") }},
	{name: "node-redis", command: func(t *testing.T) []string { return nodeProgram(t, "node_redis") }},
}

// lacksLibrary skips a test whose library is not installed; under CI=true, that is a failure.
func lacksLibrary(t *testing.T, name string) []string {
	t.Helper()
	if os.Getenv("CI") == "true" {
		t.Fatalf("%s is not installed: make tools installs it", name)
	}
	t.Skipf("%s is not installed: make tools installs it", name)
	return nil
}

// nodeProgram runs a program where LARDER_IOREDIS says where the libraries for node are.
func nodeProgram(t *testing.T, name string) []string {
	t.Helper()
	modules := filepath.Join(os.Getenv("LARDER_IOREDIS"), "node_modules")
	if _, err := os.Stat(filepath.Join(modules, "ioredis")); err != nil {
		t.Skip("LARDER_IOREDIS does not say where the libraries for node are")
	}
	return []string{"env", "NODE_PATH=" + modules, "node", "testdata/libraries/" + name + ".js"}
}

// Commands of a pipeline: make test-all has so many that a server which waits for its replies to be read would hang.
const (
	shortPipeline = 3000
	longPipeline  = 100_000
)

// TestClientLibraries has every library that docs/clients.md names use one node, three nodes, three nodes with a shard each, and a cluster
// whose one master has replicas.
func TestClientLibraries(t *testing.T) {
	t.Parallel()
	pipeline := shortPipeline
	if os.Getenv("LARDER_TEST_ALL") == "1" {
		pipeline = longPipeline
	}
	for _, c := range []struct {
		name, topology string
		nodes          int
		directives     []string
	}{
		{"one node", "one", 1, nil},
		{"three nodes", "sentinel", 3, nil},
		{"three shards", "cluster", 3, []string{"--cluster-enabled", "yes", "--shards", "3"}},
		{"replicas", "cluster", 3, []string{"--cluster-enabled", "yes"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.name == "replicas" {
				long.Test(t, "runs every library on a second kind of cluster")
			}
			t.Parallel()
			var addrs []string
			if c.nodes == 1 {
				addrs = []string{startLarder(t).addr()}
			} else {
				nodes := startMembers(t, c.nodes, c.directives...)
				if c.name == "three shards" { // each library scans once, so the masters must not change meanwhile
					awaitSpreadLeaders(t, nodes)
				}
				addrs = addrsOf(nodes)
			}
			for _, j := range judges {
				t.Run(j.name, func(t *testing.T) { j.judges(t, c.topology, pipeline, addrs) })
			}
		})
	}
}

// judges runs the library's program, and checks what it says.
func (j *judge) judges(t *testing.T, topology string, pipeline int, nodes []string) {
	want := fmt.Sprintf("scan 300\ndbsize 300\npipeline %d\nreplicas 300\nsubscribed\nmessage hello\nflushall 0\n", pipeline)
	storeKeys(t, topology, nodes)
	var text func() string
	var ended <-chan struct{}
	var failed func() error
	if j.command == nil {
		said, done, err := &output{}, make(chan struct{}), error(nil)
		go func() {
			defer close(done)
			err = j.run(t, topology, pipeline, nodes, func(step string, result any) { fmt.Fprintln(said, strings.TrimSpace(fmt.Sprint(step, " ", result))) })
		}()
		text, ended, failed = said.String, done, func() error { return err }
	} else {
		command := append(j.command(t), append([]string{topology, strconv.Itoa(pipeline)}, nodes...)...)
		p := startProcess(t, exec.Command(command[0], command[1:]...))
		text, ended, failed = p.output.String, p.ended, func() error { return p.err }
	}
	publisher := redis.NewClient(&redis.Options{Addr: nodes[len(nodes)-1]})
	defer publisher.Close()
	for deadline := time.Now().Add(4 * patience); ; {
		select {
		case <-ended:
			if got := text(); failed() != nil || got != want {
				t.Errorf("%v; it said\n%s\nand not\n%s", failed(), got, want)
			}
			return
		case <-time.After(10 * time.Millisecond):
		}
		if time.Now().After(deadline) {
			t.Fatalf("it does not end; it said\n%s", text())
		}
		if said := text(); strings.Contains(said, "subscribed") && !strings.Contains(said, "message") { // some libraries do not say when they are
			_ = publisher.Publish(context.Background(), "news", "hello").Err() // it is repeated until the subscriber has heard it
		}
	}
}

// storeKeys stores the keys that the library is to find.
func storeKeys(t *testing.T, topology string, nodes []string) {
	t.Helper()
	var c redis.UniversalClient = redis.NewClient(&redis.Options{Addr: nodes[0], ReadTimeout: patience})
	if topology == "cluster" {
		c = redis.NewClusterClient(&redis.ClusterOptions{Addrs: nodes, ReadTimeout: patience})
	}
	defer c.Close()
	eventually(t, "the keys are stored", func() bool {
		batch := c.Pipeline()
		for _, key := range judgedKeys() {
			batch.Set(context.Background(), key, "v", 0)
		}
		_, err := batch.Exec(context.Background())
		return err == nil
	})
}

func judgedKeys() (keys []string) {
	for i := range 300 {
		keys = append(keys, fmt.Sprint("key ", i))
	}
	return keys
}
