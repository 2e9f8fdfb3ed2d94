package integration

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// pairWriters write pairs of keys across the shards of a cluster. The second key is written only after the first is acknowledged.
type pairWriters struct {
	t     *testing.T
	pairs [8]atomic.Int64 // the number of complete pairs, by writer
	stop  func()          // waits for all writers to stop
}

func startPairWriters(t *testing.T, members []*nodes.Server) *pairWriters {
	t.Helper()
	client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrsOf(members)})
	ctx, cancel := context.WithCancel(context.Background())
	var writing sync.WaitGroup
	p := &pairWriters{t: t, stop: func() {
		cancel()
		writing.Wait()
		_ = client.Close()
	}}
	for w := range p.pairs {
		writing.Go(func() {
			for n := int64(1); ctx.Err() == nil; n++ {
				for _, prefix := range []string{"first", "second"} {
					if !setUntilAcknowledged(ctx, t, client, fmt.Sprintf("%s:%d", prefix, w), n) {
						return
					}
				}
				p.pairs[w].Store(n)
			}
		})
	}
	return p
}

// awaitPairs waits until each writer has written n more pairs.
func (p *pairWriters) awaitPairs(n int64) {
	p.t.Helper()
	var before [len(p.pairs)]int64
	for w := range before {
		before[w] = p.pairs[w].Load()
	}
	for w := range before {
		eventually(p.t, "more pairs are written", func() bool { return p.t.Failed() || p.pairs[w].Load() >= before[w]+n })
	}
}

// readPair returns the values of a writer's two keys.
func readPair(t *testing.T, c *redis.ClusterClient, writer int) (first, second int64) {
	t.Helper()
	read := func(prefix string) int64 {
		n, err := c.Get(context.Background(), fmt.Sprintf("%s:%d", prefix, writer)).Int64()
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	return read("first"), read("second")
}

// A backup of three shards is taken under writes. It must not contain the second write of a pair without the first.
func TestBackupOfShardsUnderLoad(t *testing.T) {
	long.Test(t, "writes to a cluster and takes backups of it for many seconds")
	archive := filepath.Join(t.TempDir(), "kept")
	members := startMembers(t, 3, "--cluster-enabled", "yes", "--shards", "3", "--backup-to", archive, "--backup-log-interval", "1", "--backup-interval", "0")
	writers := startPairWriters(t, members)
	writers.awaitPairs(100)
	location := filepath.Join(t.TempDir(), "backups")
	var before [len(writers.pairs)]int64
	for w := range before {
		before[w] = writers.pairs[w].Load()
	}
	mustRunLarder(t, "backup", "now", "--addr", members[1].Addr(), "--to", location)
	if out, err := runTool(larderProgram, "backup", "mark", "early", "--addr", members[0].Addr()); err == nil || !strings.Contains(out, "no backup leads to it") {
		t.Errorf("a restore point without a backup at backup-to: got %v and %q, want an error about the backup", err, out)
	}
	mustRunLarder(t, "backup", "now", "--addr", members[1].Addr())
	if out := mustRunLarder(t, "backup", "mark", "deploy", "--addr", members[2].Addr()); !strings.Contains(out, "mark deploy: ") || !strings.Contains(out, "3 shards") {
		t.Errorf("creating a restore point printed %q, want its name and 3 shards", out)
	}
	if out := mustRunLarder(t, "backup", "mark", "--addr", members[0].Addr()); strings.Count(out, "deploy") != 1 {
		t.Errorf("listing restore points printed %q, want deploy once", out)
	}
	if out, err := runTool(larderProgram, "backup", "mark", "no/name", "--addr", members[0].Addr()); err == nil || !strings.Contains(out, "a restore point's name must have") {
		t.Errorf("an invalid restore point name: got %v and %q, want an error about the name", err, out)
	}
	writers.awaitPairs(10)
	writers.stop()
	for _, m := range members {
		m.Kill()
		if err := os.RemoveAll(m.Dir); err != nil {
			t.Fatal(err)
		}
	}

	if out := mustRunLarder(t, "backup", "check", "--read", "--from", location); !strings.Contains(out, "whole") {
		t.Errorf("backup check printed %q, want it to report an intact backup", out)
	}
	restored := newMember(t, nil, "--cluster-enabled", "yes")
	if out := mustRunLarder(t, "restore", location, "--dir", restored.Dir); !strings.Contains(out, "The shards agree exactly") {
		t.Errorf("restore printed %q, want the shards to agree exactly", out)
	}
	restored.Start()
	client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrsOf([]*nodes.Server{restored})})
	defer func() { _ = client.Close() }()
	for w := range before {
		if first, second := readPair(t, client, w); second > first || second < first-1 || second < before[w] {
			t.Errorf("writer %d: the pair is %d and %d, want the second at most one behind, and at least the acknowledged %d", w, first, second, before[w])
		}
	}
}

// A migration waits for the target's archive. A node without a cluster port cannot ask for that through the control API.
func TestMigrationWithoutClusterPort(t *testing.T) {
	t.Parallel()
	s := newLarder(t, t.TempDir(), "--cluster-enabled", "yes", "--shards", "2", "--backup-to", filepath.Join(t.TempDir(), "backups"))
	port, err := nodes.FreePort(s.Host)
	if err != nil {
		t.Fatal(err)
	}
	s.Directives = append(s.Directives, "--admin-port", fmt.Sprint(port))
	s.Start()
	eventually(t, "the migration starts", func() bool {
		_, err := clusterCLI(s, "migrate-slots", "--from", "1", "--to", "2", "--slots", "0-100")
		return err == nil
	})
	eventually(t, "the migration ends", func() bool { return len(clusterStatus(t, s).Migrations) == 0 })
}

// Restore points are created while slots migrate between two shards. Each must contain all keys, and never the second write of a pair
// without the first.
func TestRestorePointsDuringMigration(t *testing.T) {
	long.Test(t, "moves slots or replicas of a cluster under load for many seconds")
	t.Parallel()
	location := filepath.Join(t.TempDir(), "backups")
	s := newMember(t, nil, "--cluster-enabled", "yes", "--shards", "2", "--backup-to", location, "--backup-log-interval", "1", "--backup-interval", "0")
	s.Start()
	mustRunLarder(t, "backup", "now", "--addr", s.Addr(), "--to", location)
	writers := startPairWriters(t, []*nodes.Server{s})
	writers.awaitPairs(20)
	var before [2][len(writers.pairs)]int64
	for i, move := range [][]string{{"1", "2"}, {"2", "1"}} {
		eventually(t, "the migration starts", func() bool {
			_, err := clusterCLI(s, "migrate-slots", "--from", move[0], "--to", move[1], "--slots", "0-8000")
			return err == nil
		})
		for w := range before[i] {
			before[i][w] = writers.pairs[w].Load()
		}
		eventually(t, "a restore point is created", func() bool {
			_, err := runTool(larderProgram, "backup", "mark", fmt.Sprint("mark", i), "--addr", s.Addr())
			return err == nil
		})
		writers.awaitPairs(20)
	}
	writers.stop()
	for i := range before {
		restored := newMember(t, nil, "--cluster-enabled", "yes")
		restore := []string{"restore", location, "--dir", restored.Dir, "--mark", fmt.Sprint("mark", i)}
		eventually(t, "the log is archived up to the restore point", func() bool {
			_, err := runTool(larderProgram, append(restore, "--dry-run")...)
			return err == nil
		})
		if out := mustRunLarder(t, restore...); !strings.Contains(out, "The shards agree exactly") {
			t.Errorf("restore printed %q, want the shards to agree exactly", out)
		}
		restored.Start()
		client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrsOf([]*nodes.Server{restored})})
		for w := range before[i] {
			if first, second := readPair(t, client, w); second > first || second < first-1 || second < before[i][w] {
				t.Errorf("restore point %d, writer %d: the pair is %d and %d, want the second at most one behind, and at least the acknowledged %d", i, w, first, second, before[i][w])
			}
		}
		_ = client.Close()
		restored.Kill()
	}
}
