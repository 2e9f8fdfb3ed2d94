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

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/spawn"
)

// TestBackupAsWritten runs docs/backup.md.
func TestBackupAsWritten(t *testing.T) {
	long.Test(t, "runs a whole page of the manual, including its waits")
	spawn.Program(t, "age")
	out := runPage(t, "backup.md")
	if !strings.Contains(out, "\nthree apples\n") || !strings.Contains(out, "matches the last backup") {
		t.Errorf("the point before FLUSHALL was not restored, or the backups were not compared:\n%s", out)
	}
	if !strings.Contains(out, "\nlater than the backup\n") {
		t.Errorf("a write after the backup is lost:\n%s", out)
	}
	if !strings.Contains(out, "Nothing has been changed") || strings.Count(out, "\n1000\n") != 2 {
		t.Errorf("the key is not restored on both nodes:\n%s", out)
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
		out, err := runTool(t, nil, larderProgram, args...)
		if err != nil || strings.Contains(out, "a secret") {
			t.Fatalf("larder %v: %v\n%s", args, err, out)
		}
		return out
	}
	s := newMember(t, nil)
	s.start()
	tell(t, s, "greeting", "hello")
	larder("backup", "now", "--addr", s.addr(), "--to", location)
	if out := larder("backup", "check", "--read", "--from", location); !strings.Contains(out, "whole") {
		t.Errorf("backup check printed %q, want a whole backup", out)
	}
	restored := newMember(t, nil)
	larder("restore", location, "--dir", restored.dir)
	restored.start()
	knows(t, restored, "greeting", "hello")
}

// acknowledge retries a write until it is acknowledged or ctx ends. Retries are needed because leaders can change on a busy machine.
func acknowledge(ctx context.Context, t *testing.T, client redis.Cmdable, key string, n int64) bool {
	for deadline := time.Now().Add(patience); ; time.Sleep(10 * time.Millisecond) {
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
		client := clientOf(t, members[w%len(members)])
		writing.Go(func() {
			for n := int64(1); ctx.Err() == nil; n++ {
				if !acknowledge(ctx, t, client, fmt.Sprintf("%d:%d", w, n), n) {
					return
				}
				acknowledged[w].Store(n)
			}
		})
	}
	eventually(t, "some writes", func() bool { return acknowledged[0].Load() > 100 })
	var before [writers]int64
	for w := range writers {
		before[w] = acknowledged[w].Load()
	}
	out, err := runTool(t, nil, larderProgram, "backup", "now", "--addr", members[1].addr(), "--to", location)
	if err != nil {
		t.Fatalf("%v:\n%s", err, out)
	}
	stop()
	writing.Wait()
	for _, m := range members {
		m.kill()
		if err := os.RemoveAll(m.dir); err != nil {
			t.Fatal(err)
		}
	}

	first := newMember(t, nil)
	restoreKilled(t, location, first)
	first.start()
	client := clientOf(t, first)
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
			t.Errorf("writer %d: %d writes were acknowledged before the backup, which has %d", w, before[w], n-1)
		}
		if left := client.Exists(context.Background(), fmt.Sprintf("%d:%d", w, n+1)).Val(); left > 0 {
			t.Errorf("writer %d: write %d was restored without its predecessor", w, n+1)
		}
	}

	restored := []*server{first}
	for range 2 {
		m := newMember(t, first)
		m.start()
		restored = append(restored, m)
	}
	settle(t, first, 3)
	digests := map[string]bool{}
	for _, m := range restored {
		digests[clientOf(t, m).Do(context.Background(), "DEBUG", "DIGEST").String()] = true
	}
	if len(digests) != 1 {
		t.Errorf("the nodes differ: %v", digests)
	}
}

// restoreKilled kills larder restore after increasing delays, until a run completes. A server must refuse to start on a partial restore.
func restoreKilled(t *testing.T, location string, s *server) {
	t.Helper()
	for after := 10 * time.Millisecond; ; after += after / 2 {
		cmd := exec.Command(larderProgram, "restore", location, "--dir", s.dir)
		var out output
		cmd.Stdout, cmd.Stderr = &out, &out
		if err := spawn.Start(cmd); err != nil {
			t.Fatal(err)
		}
		timer := time.AfterFunc(after, func() { _ = cmd.Process.Kill() })
		err := cmd.Wait()
		if timer.Stop() {
			if err != nil {
				t.Fatalf("%v:\n%s", err, out.String())
			}
			return
		}
		if _, err := os.Stat(filepath.Join(s.dir, "node.json")); err != nil {
			continue // the restore had not started
		}
		b, err := os.ReadFile(filepath.Join(s.dir, "node.json"))
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(string(b), "restoring") { // the restore had finished
			return
		}
		if out := s.refused(); !strings.Contains(out, "run larder restore again") {
			t.Fatalf("restore killed after %v: the server printed %s, want advice to restore again", after, out)
		}
	}
}
