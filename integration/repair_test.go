package integration

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/damage"
	"github.com/larder-db/larder/internal/test/long"
)

// noise returns incompressible text that depends only on the seed.
func noise(seed, size int) string {
	b, rng := make([]byte, size), rand.New(rand.NewPCG(uint64(seed), 2))
	for i := range b {
		b[i] = byte(rng.Uint32())
	}
	return string(b)
}

func flipIn(t *testing.T, dir string, values ...string) {
	t.Helper()
	for _, value := range values {
		if err := damage.Text(vfs.Default, damage.StoreFiles(vfs.Default, dir), value); err != nil {
			t.Fatal(err)
		}
	}
}

// repair runs larder repair, and checks its result and that its output has all the texts.
func repair(t *testing.T, s *server, succeeds bool, flags string, texts ...string) {
	t.Helper()
	out, err := runTool(t, nil, larderProgram, append([]string{"repair", "--dir", s.dir}, strings.Fields(flags)...)...)
	if (err == nil) != succeeds {
		t.Fatalf("larder repair %s: %v\n%s", flags, err, out)
	}
	for _, text := range texts {
		if !strings.Contains(out, text) {
			t.Errorf("larder repair %s does not print %q:\n%s", flags, text, out)
		}
	}
}

func TestDamagePage(t *testing.T) {
	long.Test(t, "starts a server many times")
	t.Parallel()
	runPage(t, "damage.md")
}

// The log has acknowledged writes that read damaged keys, so the server cannot start. Dropping the keys must not leave
// values that were computed from their absence.
func TestRepairDropsLostAndDependentKeys(t *testing.T) {
	t.Parallel()
	s := startLarder(t)
	conn := connect(t, s)
	for i, key := range []string{"appended", "copied", "replaced", "intact"} {
		conn.want(t, "+OK\r\n", "SET", key, noise(i, 400), "EX", "10000")
	}
	for i := range 400 {
		conn.want(t, ":1\r\n", "HSET", "large", strconv.Itoa(i), noise(100+i, 400))
	}
	conn.want(t, ":1\r\n", "COPY", "large", "twin")
	conn.want(t, ":1\r\n", "HDEL", "twin", "200")
	conn.save(t)
	conn.want(t, ":401\r\n", "APPEND", "appended", "+")
	conn.want(t, ":1\r\n", "COPY", "copied", "copy")
	conn.want(t, "+OK\r\n", "SET", "replaced", "new")
	s.kill()
	flipIn(t, s.dir, noise(0, 400), noise(1, 400), noise(2, 400), noise(300, 400))
	if out := s.refused(); !strings.Contains(out, "larder repair") || !strings.Contains(out, ".val") {
		t.Errorf("the server names no file or no remedy:\n%s", out)
	}
	repair(t, s, false, "", `key "appended"`, `key "copied"`, `key "large"`, "--drop-lost")
	repair(t, s, true, "--drop-lost", `dropped: database 0, key "copy"`)
	repair(t, s, true, "", "shard 1: intact")
	s.start()
	conn = connect(t, s)
	conn.want(t, ":0\r\n", "EXISTS", "appended", "copied", "copy", "large")
	conn.want(t, bulk("new"), "GET", "replaced")
	conn.want(t, bulk(noise(3, 400)), "GET", "intact")
	conn.want(t, bulk(noise(499, 400)), "HGET", "twin", "399")
	if info := conn.do(t, "INFO", "keyspace"); !strings.Contains(info, "keys=3,expires=1,") {
		t.Errorf("INFO keyspace is %s, want keys=3,expires=1", info)
	}
}

func TestRepairOfTables(t *testing.T) {
	long.Test(t, "starts a server many times")
	t.Parallel()
	const keys = 5000
	for _, restored := range []bool{false, true} {
		s, backups := startLarder(t), t.TempDir()
		conn := connect(t, s)
		for i := range keys {
			conn.want(t, "+OK\r\n", "SET", strconv.Itoa(i), noise(i, 40))
		}
		larderSays(t, "backup", "now", "--addr", s.addr(), "--to", backups)
		s.terminate()
		flipIn(t, s.dir, noise(7, 40))
		if restored {
			repair(t, s, true, "--from "+backups, "unknown keys in slots", "no write is lost")
		} else {
			repair(t, s, true, "--drop-lost", "unknown keys in slots")
		}
		s.start()
		conn = connect(t, s)
		left := 0
		for i := range keys {
			if reply := conn.do(t, "GET", strconv.Itoa(i)); reply == bulk(noise(i, 40)) {
				left++
			} else if restored || reply != "$-1\r\n" {
				t.Fatalf("key %d is %q, want its original value", i, reply)
			}
		}
		if left < keys-200 {
			t.Errorf("%d of %d keys are left after the loss of one block", left, keys)
		}
		conn.want(t, fmt.Sprintf(":%d\r\n", left), "DBSIZE")
	}
}

func TestRepairFromBackups(t *testing.T) {
	long.Test(t, "starts a server many times")
	t.Parallel()
	s, backups := startLarder(t), t.TempDir()
	conn := connect(t, s)
	conn.want(t, "+OK\r\n", "SET", "key", noise(1, 400))
	larderSays(t, "backup", "now", "--addr", s.addr(), "--to", backups)
	conn.want(t, "+OK\r\n", "SET", "logged", "after the backup")
	s.kill()
	for _, path := range damage.Files(vfs.Default, filepath.Join(s.dir, "shard-1"), "MANIFEST-*", "*.manifest.copy") {
		if err := os.Truncate(path, 10); err != nil {
			t.Fatal(err)
		}
	}
	if printed := s.refused(); !strings.Contains(printed, "larder repair") {
		t.Errorf("the server names no remedy:\n%s", printed)
	}
	repair(t, s, false, "--drop-lost", "larder restore")
	repair(t, s, true, "--from "+backups, "no write is lost")
	s.start()
	conn = connect(t, s)
	conn.want(t, bulk("after the backup"), "GET", "logged")

	conn.want(t, "+OK\r\n", "SET", "key", noise(2, 400)) // no log is archived
	conn.save(t)
	s.terminate()
	flipIn(t, s.dir, noise(2, 400))
	s.start()
	for _, args := range [][]string{{"backup", "now", "--addr", s.addr(), "--to", t.TempDir()}, {"export", filepath.Join(t.TempDir(), "dump.rdb"), "--from", s.addr()}} {
		if out, err := runTool(t, nil, larderProgram, args...); err == nil || !strings.Contains(out, ".val") {
			t.Errorf("larder %s names no file: %v\n%s", args[0], err, out)
		}
	}
	s.terminate()
	repair(t, s, false, "--from "+backups, "--accept-older")
	repair(t, s, true, "--accept-older --from "+backups)
	s.start()
	connect(t, s).want(t, bulk(noise(1, 400)), "GET", "key")
}

// infoOfNode returns a field of a node's INFO.
func infoOfNode(n *nodes.Node, field string) string {
	reply, _ := n.Command("INFO", "persistence")
	_, rest, _ := strings.Cut(reply.Text, "\n"+field+":")
	value, _, _ := strings.Cut(rest, "\r\n")
	return value
}

// The leader is damaged three times. Clients see only failovers, the alert fires and clears, and the replicas end up equal.
func TestFlippedBitsOnTheLeaderUnderLoad(t *testing.T) {
	long.Test(t, "runs three processes under load")
	const keys, size, clients = 600, 40_000, 4 // several times maxmemory
	c := nodes.Start(t, nodes.Options{Binary: larderProgram, Count: 3, Metrics: true, Directives: []string{"--maxmemory", "9mb"}})
	for i := range keys {
		if _, err := c.Nodes[0].Command("SET", strconv.Itoa(i), noise(i, size)); err != nil {
			t.Fatal(err)
		}
	}
	var seen clientView
	var load sync.WaitGroup
	defer load.Wait()
	defer seen.stop.Store(true)
	for client := range clients {
		load.Go(func() {
			readAndCount(t, c.Nodes[client%len(c.Nodes)], "count:"+strconv.Itoa(client), keys, size, &seen)
		})
	}
	alerts := &alertRecorder{t: t, cluster: c, alert: "LarderReplicaIsDamaged", series: map[string]map[int]string{}}
	awaitService := func() {
		enough := seen.served.Load() + 200
		awaitCondition(t, c, "clients are served", func() bool { alerts.scrapeIfDue(); return seen.served.Load() > enough || t.Failed() })
	}
	awaitService()
	alerts.expect(0)
	var damaged []string
	for round := range 3 {
		var leader *nodes.Node
		awaitCondition(t, c, "a node leads", func() bool {
			for _, leader = range c.Nodes {
				if leader.IsLeader() {
					return true
				}
			}
			return false
		})
		repairs := infoOfNode(leader, "larder_repairs")
		if _, err := leader.Command("SAVE"); err != nil {
			t.Fatal(err)
		}
		for i := round; i < keys; i += keys / 5 {
			flipIn(t, leader.Dir, noise(i, size)[:64])
		}
		if round == 2 {
			if out, err := c.RunCLI(time.Minute, "backup", "now", "--addr", leader.Addr(), "--to", t.TempDir()); err != nil {
				t.Errorf("a backup through the damaged leader: %v\n%s", err, out)
			}
		}
		awaitCondition(t, c, "the leader is repaired", func() bool {
			alerts.scrapeIfDue()
			now := infoOfNode(leader, "larder_repairs")
			return now != "" && now != repairs && infoOfNode(leader, "larder_damaged_replicas") == "0"
		})
		if !slices.Contains(damaged, leader.Name()) {
			damaged = append(damaged, leader.Name())
		}
		alerts.expect(0, damaged...)
		awaitService()
	}
	if err := c.AwaitIntact(3 * time.Minute); err != nil { // `larder cluster scrub` compares the digests under load
		t.Fatal(c.WithLogs(err))
	}
	seen.stop.Store(true)
	load.Wait()
	t.Logf("%d pipelines were served, and %d met a failover", seen.served.Load(), seen.failed.Load())
	alerts.expect(16 * time.Minute)
	t.Run("alert", alerts.check)
	if _, err := c.AwaitSameData(); err != nil || c.ExitError() != nil {
		t.Fatal(err, c.ExitError())
	}
}

func awaitCondition(t *testing.T, c *nodes.Cluster, what string, cond func() bool) {
	t.Helper()
	for deadline := time.Now().Add(3 * time.Minute); !cond(); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal(c.WithLogs(fmt.Errorf("timed out waiting until %s", what)))
		}
	}
}

// clientView is shared by the clients of a test.
type clientView struct {
	stop           atomic.Bool
	served, failed atomic.Int64 // pipelines
}

// readAndCount reads random keys and increments a counter through a node until it is stopped. It accepts only the right
// replies, and the errors of a failover. Its connection must stay open.
func readAndCount(t *testing.T, n *nodes.Node, counter string, keys, size int, seen *clientView) {
	conn, err := n.Dial(time.Minute)
	if err != nil {
		t.Error(err)
		return
	}
	defer conn.Close()
	for acknowledged, unknown := 0, 0; !seen.stop.Load(); {
		key := rand.IntN(keys)
		replies, err := conn.Do(time.Minute, []string{"GET", strconv.Itoa(key)}, []string{"INCR", counter})
		if err != nil {
			t.Errorf("%s: %v", n.Name(), err)
			return
		}
		for _, r := range replies {
			if code, _, _ := strings.Cut(r.Text, " "); r.IsError() && code != "TRYAGAIN" && code != "INDETERMINATE" && code != "CLUSTERDOWN" {
				t.Errorf("%s: %s", n.Name(), r.Text)
			}
		}
		if slices.ContainsFunc(replies, nodes.Reply.IsError) {
			seen.failed.Add(1)
		} else {
			seen.served.Add(1)
		}
		if !replies[0].IsError() && replies[0].Text != noise(key, size) {
			t.Errorf("key %d has a wrong value", key)
		}
		if count, _ := strconv.Atoi(replies[1].Text); replies[1].IsError() {
			unknown++
		} else if count <= acknowledged || count > acknowledged+unknown+1 {
			t.Errorf("%s is %d after %d and %d unknown increments", counter, count, acknowledged, unknown)
			return
		} else {
			acknowledged, unknown = count, 0
		}
	}
}
