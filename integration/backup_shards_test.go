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

	"github.com/larder-db/larder/internal/test/long"
)

// pairWriters write pairs of keys over the shards of a cluster, the second key of a pair once the first is acknowledged.
type pairWriters struct {
	t     *testing.T
	pairs [8]atomic.Int64 // that are written, by writer
	stop  func()          // returns when all have stopped
}

func writePairs(t *testing.T, members []*server) *pairWriters {
	t.Helper()
	client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrsOf(members)})
	ctx, end := context.WithCancel(context.Background())
	var writing sync.WaitGroup
	p := &pairWriters{t: t, stop: func() {
		end()
		writing.Wait()
		_ = client.Close()
	}}
	for w := range p.pairs {
		writing.Go(func() {
			for n := int64(1); ctx.Err() == nil; n++ {
				for _, which := range []string{"first", "second"} {
					if !acknowledge(ctx, t, client, fmt.Sprintf("%s:%d", which, w), n) {
						return
					}
				}
				p.pairs[w].Store(n)
			}
		})
	}
	return p
}

// more waits until each writer has written some more pairs.
func (p *pairWriters) more(n int64) {
	p.t.Helper()
	var before [len(p.pairs)]int64
	for w := range before {
		before[w] = p.pairs[w].Load()
	}
	for w := range before {
		eventually(p.t, "more pairs", func() bool { return p.t.Failed() || p.pairs[w].Load() >= before[w]+n })
	}
}

// pairsAt counts the pairs that are there of each writer: the first key of a pair is written before the second one.
func pairsAt(t *testing.T, c *redis.ClusterClient, writer int) (first, second int64) {
	t.Helper()
	read := func(which string) int64 {
		n, err := c.Get(context.Background(), fmt.Sprintf("%s:%d", which, writer)).Int64()
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	return read("first"), read("second")
}

// TestBackupOfShardsUnderLoad: clients write pairs over three shards, the second key once the first is acknowledged. In a backup that
// is taken meanwhile no second write is there without the first, nor at a mark.
func TestBackupOfShardsUnderLoad(t *testing.T) {
	long.Test(t, "writes to a cluster and takes backups of it for many seconds")
	kept := filepath.Join(t.TempDir(), "kept")
	members := startMembers(t, 3, "--cluster-enabled", "yes", "--shards", "3", "--backup-to", kept, "--backup-log-interval", "1", "--backup-interval", "0")
	larder := func(args ...string) string {
		t.Helper()
		out, err := runTool(t, nil, larderProgram, args...)
		if err != nil {
			t.Fatalf("larder %v: %v\n%s", args, err, out)
		}
		return out
	}
	writers := writePairs(t, members)
	writers.more(100)
	place := filepath.Join(t.TempDir(), "place")
	var before [len(writers.pairs)]int64
	for w := range before {
		before[w] = writers.pairs[w].Load()
	}
	larder("backup", "now", "--addr", members[1].addr(), "--to", place)
	if out := larder("backup", "mark", "deploy", "--addr", members[2].addr()); !strings.Contains(out, "mark deploy: ") || !strings.Contains(out, "3 shards") {
		t.Error(out)
	}
	if out := larder("backup", "mark", "--addr", members[0].addr()); strings.Count(out, "deploy") != 1 {
		t.Error(out)
	}
	if out, err := runTool(t, nil, larderProgram, "backup", "mark", "no/name", "--addr", members[0].addr()); err == nil || !strings.Contains(out, "a restore point's name must have") {
		t.Error(out)
	}
	writers.more(10)
	writers.stop()
	for _, m := range members {
		m.kill()
		if err := os.RemoveAll(m.dir); err != nil {
			t.Fatal(err)
		}
	}

	if out := larder("backup", "check", "--read", "--from", place); !strings.Contains(out, "whole") {
		t.Error(out)
	}
	restored := newMember(t, nil, "--cluster-enabled", "yes")
	if out := larder("restore", place, "--dir", restored.dir); !strings.Contains(out, "The shards agree exactly") {
		t.Error(out)
	}
	restored.start()
	again := redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrsOf([]*server{restored})})
	defer func() { _ = again.Close() }()
	for w := range before {
		if first, second := pairsAt(t, again, w); second > first || second < first-1 || second < before[w] {
			t.Errorf("writer %d: the first key is at %d, the second at %d; %d pairs were acknowledged before", w, first, second, before[w])
		}
	}
}

// TestMarksWhileSlotsMove restores marks that were made while slots went to and fro between two shards. At none is the second write of a
// pair there without the first, and each key is there.
func TestMarksWhileSlotsMove(t *testing.T) {
	long.Test(t, "moves slots or replicas of a cluster under load for many seconds")
	t.Parallel()
	place := filepath.Join(t.TempDir(), "place")
	s := newMember(t, nil, "--cluster-enabled", "yes", "--shards", "2", "--backup-to", place, "--backup-log-interval", "1", "--backup-interval", "0")
	s.start()
	larderSays(t, "backup", "now", "--addr", s.addr(), "--to", place)
	writers := writePairs(t, []*server{s})
	writers.more(20)
	var before [2][len(writers.pairs)]int64
	for i, move := range [][]string{{"1", "2"}, {"2", "1"}} {
		eventually(t, "slots begin to move", func() bool {
			_, err := onCluster(t, s, "migrate-slots", "--from", move[0], "--to", move[1], "--slots", "0-8000")
			return err == nil
		})
		for w := range before[i] {
			before[i][w] = writers.pairs[w].Load()
		}
		eventually(t, "a mark is made", func() bool {
			_, err := runTool(t, nil, larderProgram, "backup", "mark", fmt.Sprint("mark", i), "--addr", s.addr())
			return err == nil
		})
		writers.more(20)
	}
	writers.stop()
	for i := range before {
		restored := newMember(t, nil, "--cluster-enabled", "yes")
		restore := []string{"restore", place, "--dir", restored.dir, "--mark", fmt.Sprint("mark", i)}
		eventually(t, "the log is stored up to the mark", func() bool {
			_, err := runTool(t, nil, larderProgram, append(restore, "--dry-run")...)
			return err == nil
		})
		if out := larderSays(t, restore...); !strings.Contains(out, "The shards agree exactly") {
			t.Error(out)
		}
		restored.start()
		client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrsOf([]*server{restored})})
		for w := range before[i] {
			if first, second := pairsAt(t, client, w); second > first || second < first-1 || second < before[i][w] {
				t.Errorf("mark %d, writer %d: the first key is at %d, the second at %d; %d pairs were acknowledged before", i, w, first, second, before[i][w])
			}
		}
		_ = client.Close()
		restored.kill()
	}
}
