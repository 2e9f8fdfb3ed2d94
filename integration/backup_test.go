package integration

import (
	"context"
	"fmt"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/spawn"
)

// TestBackupPage runs docs/backup.md.
func TestBackupPage(t *testing.T) {
	long.Test(t, "runs a whole page of the manual, including its waits")
	spawn.Program(t, "age")
	out := runPage(t, "backup.md")
	wantContains(t, out, "\nthree apples\n", "matches the last backup")
	wantContains(t, out, "\nlater than the backup\n")
	if !strings.Contains(out, "Nothing has been changed") || strings.Count(out, "\n1000\n") != 2 {
		t.Errorf("got the output\n%s\nwant \"Nothing has been changed\", and the restored value 1000 from both nodes", out)
	}
}

// Backs up to an in-process S3 server, and restores from it.
func TestBackupInObjectStore(t *testing.T) {
	memory := s3mem.New()
	if err := memory.CreateBucket("bucket"); err != nil {
		t.Fatal(err)
	}
	store := httptest.NewServer(gofakes3.New(memory, gofakes3.WithLogger(gofakes3.DiscardLog())).Server())
	defer store.Close()
	t.Setenv("AWS_ACCESS_KEY_ID", "who")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "a secret")
	location := "s3://bucket/some/prefix?region=us-east-1&path-style=yes&endpoint=" + url.QueryEscape(store.URL)
	larder := func(args ...string) string {
		t.Helper()
		out, err := runTool(larderProgram, args...)
		if err != nil || strings.Contains(out, "a secret") {
			t.Fatalf("larder %v: %v\n%s", args, err, out)
		}
		return out
	}
	s := newMember(t, nil)
	s.Start()
	mustSet(t, s, "greeting", "hello")
	larder("backup", "now", "--addr", s.Addr(), "--to", location)
	if out := larder("backup", "check", "--read", "--from", location); !strings.Contains(out, "whole") {
		t.Errorf("backup check printed %q, want it to report an intact backup", out)
	}
	restored := newMember(t, nil)
	larder("restore", location, "--dir", restored.Dir)
	restored.Start()
	wantValue(t, restored, "greeting", "hello")
}

// setUntilAcknowledged retries a write until it is acknowledged or ctx ends. Retries are needed because leaders can change on a busy machine.
func setUntilAcknowledged(ctx context.Context, t *testing.T, client redis.Cmdable, key string, n int64) bool {
	for deadline := time.Now().Add(waitTimeout); ; time.Sleep(10 * time.Millisecond) {
		err := client.Set(context.Background(), key, n, 0).Err()
		switch {
		case err == nil:
			return true
		case ctx.Err() != nil:
			return false
		case time.Now().After(deadline):
			t.Errorf("SET %s: %v", key, err)
			return false
		}
	}
}

// Backs up three nodes under writes, destroys all of them, and restores. The result must have every write that was acknowledged before the
// backup, have no gaps in any client's writes, and be identical on all nodes.
func TestBackupUnderLoad(t *testing.T) {
	long.Test(t, "writes to three nodes for seconds")
	members := startMembers(t, 3)
	location := filepath.Join(t.TempDir(), "backups")
	const writers = 4
	var acknowledged [writers]atomic.Int64
	ctx, stop := context.WithCancel(context.Background())
	var writing sync.WaitGroup
	for w := range writers {
		client := newClient(t, members[w%len(members)])
		writing.Go(func() {
			for n := int64(1); ctx.Err() == nil; n++ {
				if !setUntilAcknowledged(ctx, t, client, fmt.Sprintf("%d:%d", w, n), n) {
					return
				}
				acknowledged[w].Store(n)
			}
		})
	}
	eventually(t, "the first writes are acknowledged", func() bool { return acknowledged[0].Load() > 100 })
	var before [writers]int64
	for w := range writers {
		before[w] = acknowledged[w].Load()
	}
	mustRunLarder(t, "backup", "now", "--addr", members[1].Addr(), "--to", location)
	stop()
	writing.Wait()
	for _, m := range members {
		m.Kill()
		if err := os.RemoveAll(m.Dir); err != nil {
			t.Fatal(err)
		}
	}

	first := newMember(t, nil)
	restoreKilled(t, location, first)
	first.Start()
	client := newClient(t, first)
	for w := range writers {
		n := int64(1)
		for ; ; n++ {
			got, err := client.Get(context.Background(), fmt.Sprintf("%d:%d", w, n)).Result()
			if err != nil {
				break
			}
			if got != strconv.FormatInt(n, 10) {
				t.Fatalf("writer %d: got %q, want %d", w, got, n)
			}
		}
		if n <= before[w] {
			t.Errorf("writer %d: the backup has %d writes, want at least the acknowledged %d", w, n-1, before[w])
		}
		if left := client.Exists(context.Background(), fmt.Sprintf("%d:%d", w, n+1)).Val(); left > 0 {
			t.Errorf("writer %d: write %d was restored without its predecessor", w, n+1)
		}
	}

	restored := []*nodes.Server{first}
	for range 2 {
		m := newMember(t, first)
		m.Start()
		restored = append(restored, m)
	}
	awaitSettled(t, first, 3)
	digests := map[string]bool{}
	for _, m := range restored {
		digests[newClient(t, m).Do(context.Background(), "DEBUG", "DIGEST").String()] = true
	}
	if len(digests) != 1 {
		t.Errorf("the nodes have the digests %v, want only one", digests)
	}
}

// restoreKilled kills larder restore after increasing delays, until a run completes. A server must refuse to start on a partial restore.
func restoreKilled(t *testing.T, location string, s *nodes.Server) {
	t.Helper()
	for after := 10 * time.Millisecond; ; after += after / 2 {
		p := nodes.StartProcess(t, exec.Command(larderProgram, "restore", location, "--dir", s.Dir))
		select {
		case <-p.Exited():
			if err := p.Err(); err != nil {
				t.Fatalf("larder restore: %v:\n%s", err, p.Output())
			}
			return
		case <-time.After(after):
			p.Kill()
		}
		if _, err := os.Stat(filepath.Join(s.Dir, "node.json")); err != nil {
			continue // the restore had not started
		}
		b, err := os.ReadFile(filepath.Join(s.Dir, "node.json"))
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(string(b), "restoring") { // the restore had finished
			return
		}
		if out := s.WantRefusal(); !strings.Contains(out, "run larder restore again") {
			t.Fatalf("restore killed after %v: the server printed %s, want advice to restore again", after, out)
		}
	}
}
