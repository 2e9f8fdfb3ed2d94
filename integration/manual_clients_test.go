package integration

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// Offsets of a test node's extra ports from its client port.
const (
	sentinelPortOffset = 3
	primaryPortOffset  = 6
)

// manualCluster is the cluster of docs/clients.md: three nodes and, with one shard, their extra ports and a load balancer.
type manualCluster struct {
	members  []*nodes.Server
	balancer string // the load balancer's address
}

func startManualCluster(t *testing.T, sharded bool) *manualCluster {
	t.Helper()
	c, base := &manualCluster{}, nodes.LocalPortPrefix(t)
	for i := 1; i <= 3; i++ {
		port, _ := strconv.Atoi(fmt.Sprint(base, i))
		directives := []string{failover, "--sentinel-port", strconv.Itoa(port + sentinelPortOffset), "--primary-port", strconv.Itoa(port + primaryPortOffset)}
		if sharded {
			directives = []string{failover, "--cluster-enabled", "yes", "--shards", "3"}
		}
		n := newLarder(t, t.TempDir(), directives...)
		n.Port = port
		c.members = append(c.members, n)
	}
	formCluster(t, c.members)
	if !sharded {
		c.balancer = startBalancer(t, c.addrs(primaryPortOffset))
	}
	return c
}

// addrs returns the addresses of all nodes, at an offset from their client ports.
func (c *manualCluster) addrs(offset int) (list []string) {
	for _, n := range c.members {
		list = append(list, fmt.Sprint("127.0.0.1:", n.Port+offset))
	}
	return list
}

// startBalancer starts a TCP load balancer that gives each connection to the next backend that accepts it, and returns its
// address.
func startBalancer(t *testing.T, backends []string) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	relay := func(to, from net.Conn) {
		defer context.AfterFunc(t.Context(), func() { _ = from.Close() })()
		_, _ = io.Copy(to, from) // either side may be killed
		_ = to.Close()
	}
	running.Go(func() {
		for next := 0; ; next++ {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			var backend net.Conn
			for i := 0; i < len(backends) && backend == nil; i++ {
				backend, _ = net.Dial("tcp", backends[(next+i)%len(backends)])
			}
			if backend == nil {
				_ = client.Close()
				continue
			}
			running.Go(func() { relay(client, backend) })
			running.Go(func() { relay(backend, client) })
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		running.Wait()
	})
	return listener.Addr().String()
}

// manualCode returns the code block of docs/clients.md that has the given language and text, with the cluster's ports.
func (c *manualCluster) manualCode(t *testing.T, language, text string) string {
	t.Helper()
	page, err := os.ReadFile(filepath.Join("..", "docs", "clients.md"))
	if err != nil {
		t.Fatal(err)
	}
	ports := []string{"127.0.0.1:6380", c.balancer}
	for i, n := range c.members {
		ports = append(ports, fmt.Sprint(27001+i), fmt.Sprint(n.Port+sentinelPortOffset), fmt.Sprint(7001+i), fmt.Sprint(n.Port))
	}
	for _, block := range strings.Split(string(page), "```"+language+"\n")[1:] {
		if code, _, _ := strings.Cut(block, "```"); strings.Contains(code, text) {
			return strings.NewReplacer(ports...).Replace(code)
		}
	}
	t.Fatalf("docs/clients.md has no %s block with %q", language, text)
	return ""
}

// manualClient is a client library with the settings of a code block in docs/clients.md.
type manualClient struct {
	name           string
	sharded        bool
	language, text string // of the code block
}

var manualClients = []manualClient{
	{"redis4", false, "javascript", "createClient("},
	{"redis5", false, "javascript", "createSentinel("},
	{"phpredis", false, "php", "new Redis("},
	{"redis-rb", false, "ruby", "sentinels:"},
	{"phpredis", true, "php", "new RedisCluster("},
}

// restartAfterSegfault is a shell script that runs a driver, and answers with an error and restarts it after a segmentation
// fault. phpredis can crash on a redirect, as docs/clients.md says.
const restartAfterSegfault = `while :; do "$@"; status=$?; [ $status = 139 ] || exit $status; echo '{"error": "segmentation fault"}'; done`

// command returns the command that runs the client's driver with the manual's code. It skips the test if the library is
// not installed.
func (m manualClient) command(t *testing.T, c *manualCluster) *exec.Cmd {
	t.Helper()
	modules := filepath.Join(os.Getenv("LARDER_NODE_REDIS"), "node_modules")
	driver := map[string]string{"javascript": "node_redis.js", "php": "phpredis.php", "ruby": "redis_rb.rb"}[m.language]
	file := filepath.Join(t.TempDir(), driver)
	var cmd, check *exec.Cmd
	switch m.language {
	case "php":
		cmd, check = exec.Command("php", file), exec.Command("php", "-r", "exit(extension_loaded('redis') ? 0 : 1);")
		if m.sharded {
			cmd = exec.Command("sh", "-c", restartAfterSegfault, "sh", "php", file)
		}
	case "ruby":
		cmd, check = exec.Command("ruby", file), exec.Command("ruby", "-e", "require 'redis'")
	default:
		cmd, check = exec.Command("node", file, m.name), exec.Command("test", "-d", filepath.Join(modules, m.name))
		cmd.Env = append(os.Environ(), "NODE_PATH="+modules)
	}
	if check.Run() != nil {
		t.Skipf("%s is not installed: make tools-all installs it, and make test-all sets LARDER_NODE_REDIS for node-redis", m.name)
	}
	template, err := os.ReadFile(filepath.Join("testdata", "failover", driver))
	if err != nil {
		t.Fatal(err)
	}
	code := regexp.MustCompile(`(//|#) MANUAL`).ReplaceAllLiteralString(string(template), c.manualCode(t, m.language, m.text))
	if err := os.WriteFile(file, []byte(code), 0o600); err != nil {
		t.Fatal(err)
	}
	return cmd
}

// serverError matches an error reply. The messages for other failures differ between libraries.
var serverError = regexp.MustCompile(`^[A-Z]{3,} `)

// TestDocumentedClientsThroughFailovers runs the Node, PHP and Ruby code of docs/clients.md through a scan and two failovers.
func TestDocumentedClientsThroughFailovers(t *testing.T) {
	long.Test(t, "waits for failovers")
	const fields = 3000
	for _, sharded := range []bool{false, true} {
		t.Run(fmt.Sprint("sharded=", sharded), func(t *testing.T) {
			c := startManualCluster(t, sharded)
			filler := redis.NewUniversalClient(&redis.UniversalOptions{Addrs: addrsOf(c.members)[:1], IsClusterMode: sharded})
			defer filler.Close()
			eventually(t, "the hash is stored", func() bool {
				return filler.Eval(t.Context(), "for i = 1, ARGV[1] do redis.call('HSET', KEYS[1], i, i) end return 1", []string{"hash"}, fields).Err() == nil
			})
			for _, m := range manualClients {
				if m.sharded != sharded {
					continue
				}
				t.Run(m.name, func(t *testing.T) {
					run := startDriver(t, m.name, m.command(t, c))
					if got, err := run("HSCAN", "hash"); got != strconv.Itoa(fields) {
						t.Errorf("the scan returns %s fields (%v), want %d", got, err, fields)
					}
					runThroughFailovers(t, c.members, newDriverClient(m.name, func(words ...string) (string, error) {
						value, err := run(words...)
						if err != nil && !serverError.MatchString(err.Error()) {
							err = errors.New("connection closed: " + err.Error())
						}
						return value, err
					}))
				})
			}
		})
	}
}
