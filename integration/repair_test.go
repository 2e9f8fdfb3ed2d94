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

// incompressibleText returns incompressible text that depends only on the seed.
func incompressibleText(seed, size int) string {
	b, rng := make([]byte, size), rand.New(rand.NewPCG(uint64(seed), 2))
	for i := range b {
		b[i] = byte(rng.Uint32())
	}
	return string(b)
}

func flipBitsInValues(t *testing.T, dir string, values ...string) {
	t.Helper()
	for _, value := range values {
		if err := damage.Text(vfs.Default, damage.StoreFiles(vfs.Default, dir), value); err != nil {
			t.Fatal(err)
		}
	}
}

// runRepair runs larder repair, and checks its result and that its output has all the texts.
func runRepair(t *testing.T, s *nodes.Server, succeeds bool, flags string, texts ...string) {
	t.Helper()
	out, err := runTool(larderProgram, append([]string{"repair", "--dir", s.Dir}, strings.Fields(flags)...)...)
	if (err == nil) != succeeds {
		t.Fatalf("larder repair %s returned %v, want success=%t:\n%s", flags, err, succeeds, out)
	}
	wantContains(t, out, texts...)
}

func TestDamagePage(t *testing.T) {
	long.Test(t, "starts a server many times")
	t.Parallel()
	_, singleNode := runbookSections(t)
	runBlocks(t, singleNode)
}

// The log has acknowledged writes that read damaged keys, so the server cannot start. Dropping the keys must not leave
// values that were computed from their absence.
func TestRepairDropsLostAndDependentKeys(t *testing.T) {
	t.Parallel()
	s := startLarder(t)
	conn := connect(t, s)
	for i, key := range []string{"appended", "copied", "replaced", "intact"} {
		conn.want(t, "+OK\r\n", "SET", key, incompressibleText(i, 400), "EX", "10000")
	}
	for i := range 400 {
		conn.want(t, ":1\r\n", "HSET", "large", strconv.Itoa(i), incompressibleText(100+i, 400))
	}
	conn.want(t, ":1\r\n", "COPY", "large", "clone")
	conn.want(t, ":1\r\n", "HDEL", "clone", "200")
	conn.save(t)
	conn.want(t, ":401\r\n", "APPEND", "appended", "+")
	conn.want(t, ":1\r\n", "COPY", "copied", "copy")
	conn.want(t, "+OK\r\n", "SET", "replaced", "new")
	s.Kill()
	flipBitsInValues(t, s.Dir, incompressibleText(0, 400), incompressibleText(1, 400), incompressibleText(2, 400), incompressibleText(300, 400))
	wantContains(t, s.WantRefusal(), "larder repair", ".val")
	runRepair(t, s, false, "", `key "appended"`, `key "copied"`, `key "large"`, "--drop-lost")
	runRepair(t, s, true, "--drop-lost", `dropped: database 0, key "copy"`)
	runRepair(t, s, true, "", "shard 1: intact")
	s.Start()
	conn = connect(t, s)
	conn.want(t, ":0\r\n", "EXISTS", "appended", "copied", "copy", "large")
	conn.want(t, bulk("new"), "GET", "replaced")
	conn.want(t, bulk(incompressibleText(3, 400)), "GET", "intact")
	conn.want(t, bulk(incompressibleText(499, 400)), "HGET", "clone", "399")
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
			conn.want(t, "+OK\r\n", "SET", strconv.Itoa(i), incompressibleText(i, 40))
		}
		mustRunLarder(t, "backup", "now", "--addr", s.Addr(), "--to", backups)
		s.Terminate()
		flipBitsInValues(t, s.Dir, incompressibleText(7, 40))
		if restored {
			runRepair(t, s, true, "--from "+backups, "unknown keys in slots", "no write is lost")
		} else {
			runRepair(t, s, true, "--drop-lost", "unknown keys in slots")
		}
		s.Start()
		conn = connect(t, s)
		left := 0
		for i := range keys {
			if reply := conn.do(t, "GET", strconv.Itoa(i)); reply == bulk(incompressibleText(i, 40)) {
				left++
			} else if restored || reply != "$-1\r\n" {
				t.Fatalf("key %d is %q, want its original value", i, reply)
			}
		}
		if left < keys-200 {
			t.Errorf("%d keys are left after the loss of one block, want at least %d", left, keys-200)
		}
		conn.want(t, fmt.Sprintf(":%d\r\n", left), "DBSIZE")
	}
}

func TestRepairFromBackups(t *testing.T) {
	long.Test(t, "starts a server many times")
	t.Parallel()
	s, backups := startLarder(t), t.TempDir()
	conn := connect(t, s)
	conn.want(t, "+OK\r\n", "SET", "key", incompressibleText(1, 400))
	mustRunLarder(t, "backup", "now", "--addr", s.Addr(), "--to", backups)
	conn.want(t, "+OK\r\n", "SET", "logged", "after the backup")
	s.Kill()
	for _, path := range damage.Files(vfs.Default, filepath.Join(s.Dir, "shard-1"), "MANIFEST-*", "*.manifest.copy") {
		if err := os.Truncate(path, 10); err != nil {
			t.Fatal(err)
		}
	}
	wantContains(t, s.WantRefusal(), "larder repair")
	runRepair(t, s, false, "--drop-lost", "larder restore")
	runRepair(t, s, true, "--from "+backups, "no write is lost")
	s.Start()
	conn = connect(t, s)
	conn.want(t, bulk("after the backup"), "GET", "logged")

	conn.want(t, "+OK\r\n", "SET", "key", incompressibleText(2, 400)) // no log is archived
	conn.save(t)
	s.Terminate()
	flipBitsInValues(t, s.Dir, incompressibleText(2, 400))
	s.Start()
	for _, args := range [][]string{{"backup", "now", "--addr", s.Addr(), "--to", t.TempDir()}, {"export", filepath.Join(t.TempDir(), "dump.rdb"), "--from", s.Addr()}} {
		if out, err := runTool(larderProgram, args...); err == nil || !strings.Contains(out, ".val") {
			t.Errorf("got %v and %q, want an error with %q", err, out, ".val")
		}
	}
	s.Terminate()
	runRepair(t, s, false, "--from "+backups, "--accept-older")
	runRepair(t, s, true, "--accept-older --from "+backups)
	s.Start()
	connect(t, s).want(t, bulk(incompressibleText(1, 400)), "GET", "key")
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
		if _, err := c.Nodes[0].Command("SET", strconv.Itoa(i), incompressibleText(i, size)); err != nil {
			t.Fatal(err)
		}
	}
	var stats loadStats
	var load sync.WaitGroup
	defer load.Wait()
	defer stats.stop.Store(true)
	for client := range clients {
		load.Go(func() {
			readAndCount(t, c.Nodes[client%len(c.Nodes)], "count:"+strconv.Itoa(client), keys, size, &stats)
		})
	}
	alerts := &alertRecorder{t: t, cluster: c, alert: "LarderReplicaIsDamaged", series: map[string]map[int]string{}}
	awaitProgress := func() {
		enough := stats.served.Load() + 200
		awaitCondition(t, c, "clients are served", func() bool { alerts.scrapeIfDue(); return stats.served.Load() > enough || t.Failed() })
	}
	awaitProgress()
	alerts.expect(0)
	var damaged []string
	for round := range 3 {
		leader := awaitLeadingNode(t, c, nil)
		repairs := infoOfNode(leader, "larder_repairs")
		if _, err := leader.Command("SAVE"); err != nil {
			t.Fatal(err)
		}
		for i := round; i < keys; i += keys / 5 {
			flipBitsInValues(t, leader.Dir, incompressibleText(i, size)[:64])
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
		awaitProgress()
	}
	if err := c.AwaitIntact(3 * time.Minute); err != nil { // `larder cluster scrub` compares the digests under load
		t.Fatal(c.WithLogs(err))
	}
	stats.stop.Store(true)
	load.Wait()
	t.Logf("%d pipelines were served, and %d failed in a failover", stats.served.Load(), stats.failed.Load())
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

// loadStats is shared by the clients of a test.
type loadStats struct {
	stop           atomic.Bool
	served, failed atomic.Int64 // pipelines
}

// readAndCount reads random keys and increments a counter through a node until it is stopped. It accepts only the right
// replies, and the errors of a failover. Its connection must stay open.
func readAndCount(t *testing.T, n *nodes.Node, counter string, keys, size int, stats *loadStats) {
	conn, err := n.Dial(time.Minute)
	if err != nil {
		t.Error(err)
		return
	}
	defer conn.Close()
	for acknowledged, unknown := 0, 0; !stats.stop.Load(); {
		key := rand.IntN(keys)
		replies, err := conn.Do(time.Minute, []string{"GET", strconv.Itoa(key)}, []string{"INCR", counter})
		if err != nil {
			t.Errorf("%s: %v", n.Name(), err)
			return
		}
		for _, r := range replies {
			if code, _, _ := strings.Cut(r.Text, " "); r.IsError() && code != "TRYAGAIN" && code != "INDETERMINATE" && code != "CLUSTERDOWN" {
				t.Errorf("%s returned %s, want no error other than those of a failover", n.Name(), r.Text)
			}
		}
		if slices.ContainsFunc(replies, nodes.Reply.IsError) {
			stats.failed.Add(1)
		} else {
			stats.served.Add(1)
		}
		if !replies[0].IsError() && replies[0].Text != incompressibleText(key, size) {
			t.Errorf("key %d is %s, want %s", key, shorten(replies[0].Text), shorten(incompressibleText(key, size)))
		}
		if count, _ := strconv.Atoi(replies[1].Text); replies[1].IsError() {
			unknown++
		} else if count <= acknowledged || count > acknowledged+unknown+1 {
			t.Errorf("%s is %d, want %d to %d", counter, count, acknowledged+1, acknowledged+unknown+1)
			return
		} else {
			acknowledged, unknown = count, 0
		}
	}
}

// A restored node cannot send a snapshot of its damaged store, so its learner stays empty. The cluster has no backup of its own.
func TestRepairOfTheOnlyVoterFromItsPredecessorsBackup(t *testing.T) {
	long.Test(t, "starts servers many times")
	t.Parallel()
	original, backups, value := newMember(t, nil), t.TempDir(), incompressibleText(1, 400)
	original.Start()
	mustSet(t, original, "key", value)
	mustRunLarder(t, "backup", "now", "--addr", original.Addr(), "--to", backups)
	original.Kill()

	voter := newMember(t, nil)
	mustRunLarder(t, "restore", backups, "--dir", voter.Dir)
	flipBitsInValues(t, voter.Dir, value)
	voter.Start()
	newMember(t, voter).Start()
	eventually(t, "the status names the remedy", func() bool {
		status := clusterStatus(t, voter)
		return len(status.Groups[1].Replicas) == 2 && strings.Contains(status.Verdict, "larder repair")
	})
	voter.Terminate()
	runRepair(t, voter, false, "--from "+backups, "--accept-older") // the entries since the restore are not archived
	runRepair(t, voter, true, "--accept-older --from "+backups)
	voter.Start()
	wantValue(t, voter, "key", value)
	eventually(t, "the learner has the data", func() bool {
		replicas := clusterStatus(t, voter).Groups[1].Replicas
		return len(replicas) == 2 && min(replicas[0].Applied, replicas[1].Applied) > 0
	})
}
