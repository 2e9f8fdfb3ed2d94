package integration

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// clientLibrary is a program that uses one client library on a server or cluster with 300 keys. It prints one line per step: the number of
// keys that SCAN finds, DBSIZE, the number of correct replies to a pipeline that is sent completely before any reply is read, the number of
// keys on the replicas, the message that a subscriber receives, and DBSIZE after FLUSHALL.
type clientLibrary struct {
	name    string
	command func(t *testing.T) []string // returns the program's command line; if nil, run is called instead
	run     func(t *testing.T, topology string, pipeline int, addrs []string, report func(step string, result any)) error
}

var clientLibraries = []clientLibrary{
	{name: "go-redis", run: runGoRedis},
	{name: "rueidis", run: runRueidis},
	{name: "redis-py", command: func(t *testing.T) []string {
		for _, python := range []string{"python3", "/usr/bin/python3"} {
			if exec.Command(python, "-c", "import redis").Run() == nil {
				return []string{python, "testdata/libraries/redis_py.py"}
			}
		}
		return skipMissingLibrary(t, "redis-py")
	}},
	{name: "phpredis", command: func(t *testing.T) []string {
		if exec.Command("php", "-r", "exit(extension_loaded('redis') ? 0 : 1);").Run() != nil {
			return skipMissingLibrary(t, "phpredis")
		}
		return []string{"php", "testdata/libraries/phpredis.php"}
	}},
	{name: "redis-rb", command: func(t *testing.T) []string {
		if exec.Command("ruby", "-e", "require 'redis'").Run() != nil {
			return skipMissingLibrary(t, "redis-rb")
		}
		return []string{"ruby", "testdata/libraries/redis_rb.rb"}
	}},
	{name: "ioredis", command: func(t *testing.T) []string { return nodeProgram(t, "ioredis") }},
	{name: "node-redis", command: func(t *testing.T) []string { return nodeProgram(t, "node_redis") }},
}

// skipMissingLibrary skips a test whose library is not installed; under CI=true, that is a failure.
func skipMissingLibrary(t *testing.T, name string) []string {
	t.Helper()
	if os.Getenv("CI") == "true" {
		t.Fatalf("%s is not installed: make tools installs it", name)
	}
	t.Skipf("%s is not installed: make tools installs it", name)
	return nil
}

// nodeProgram returns the command line of a Node.js program. LARDER_IOREDIS names the directory with its libraries.
func nodeProgram(t *testing.T, name string) []string {
	t.Helper()
	modules := filepath.Join(os.Getenv("LARDER_IOREDIS"), "node_modules")
	if _, err := os.Stat(filepath.Join(modules, "ioredis")); err != nil {
		t.Skip("LARDER_IOREDIS does not name a directory with the Node.js libraries")
	}
	return []string{"env", "NODE_PATH=" + modules, "node", "testdata/libraries/" + name + ".js"}
}

// Pipeline lengths. The long one, for make test-all, would deadlock a server that stops reading until its replies are read.
const (
	shortPipeline = 3000
	longPipeline  = 100_000
)

// Runs every library in docs/clients.md against one node, three nodes, a cluster of three shards, and a cluster of one replicated shard.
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
				addrs = []string{startLarder(t).Addr()}
			} else {
				members := startMembers(t, c.nodes, c.directives...)
				if c.name == "three shards" { // each library scans only once, so the masters must be stable
					awaitSpreadLeaders(t, members)
				}
				addrs = addrsOf(members)
			}
			for _, lib := range clientLibraries {
				t.Run(lib.name, func(t *testing.T) { lib.check(t, c.topology, pipeline, addrs) })
			}
		})
	}
}

// check runs the library's program, and compares its output.
func (lib *clientLibrary) check(t *testing.T, topology string, pipeline int, addrs []string) {
	want := fmt.Sprintf("scan 300\ndbsize 300\npipeline %d\nreplicas 300\nsubscribed\nmessage hello\nflushall 0\n", pipeline)
	storeKeys(t, topology, addrs)
	var text func() string
	var ended <-chan struct{}
	var failed func() error
	if lib.command == nil {
		out, done, err := &lockedBuffer{}, make(chan struct{}), error(nil)
		go func() {
			defer close(done)
			err = lib.run(t, topology, pipeline, addrs, func(step string, result any) { fmt.Fprintln(out, strings.TrimSpace(fmt.Sprint(step, " ", result))) })
		}()
		text, ended, failed = out.String, done, func() error { return err }
	} else {
		command := append(lib.command(t), append([]string{topology, strconv.Itoa(pipeline)}, addrs...)...)
		p := nodes.StartProcess(t, exec.Command(command[0], command[1:]...))
		text, ended, failed = p.Output, p.Exited(), func() error { return p.Err() }
	}
	publisher := redis.NewClient(&redis.Options{Addr: addrs[len(addrs)-1]})
	defer publisher.Close()
	for deadline := time.Now().Add(4 * waitTimeout); ; {
		select {
		case <-ended:
			if got := text(); failed() != nil || got != want {
				t.Errorf("the program exited with %v and printed\n%s\nwant\n%s", failed(), got, want)
			}
			return
		case <-time.After(10 * time.Millisecond):
		}
		if time.Now().After(deadline) {
			t.Fatalf("the program timed out after printing\n%s", text())
		}
		if out := text(); strings.Contains(out, "subscribed") && !strings.Contains(out, "message") { // some libraries do not report when the subscription is active
			_ = publisher.Publish(context.Background(), "news", "hello").Err() // repeated until the subscriber receives it
		}
	}
}

// storeKeys stores the keys that the library must find.
func storeKeys(t *testing.T, topology string, addrs []string) {
	t.Helper()
	var c redis.UniversalClient = redis.NewClient(&redis.Options{Addr: addrs[0], ReadTimeout: waitTimeout})
	if topology == "cluster" {
		c = redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrs, ReadTimeout: waitTimeout})
	}
	defer c.Close()
	eventually(t, "the keys are stored", func() bool {
		batch := c.Pipeline()
		for _, key := range libraryKeys() {
			batch.Set(context.Background(), key, "v", 0)
		}
		_, err := batch.Exec(context.Background())
		return err == nil
	})
}

func libraryKeys() (keys []string) {
	for i := range 300 {
		keys = append(keys, fmt.Sprint("key ", i))
	}
	return keys
}

// lockedBuffer records the output of a library that runs in the test's process.
type lockedBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}
