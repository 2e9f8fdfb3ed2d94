package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/internal/test/buckettest"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/node"
)

// slowBucket blocks all uploads while it is held, and ignores cancellation, like an unreachable file system.
type slowBucket struct {
	*buckettest.Memory
	held atomic.Pointer[chan struct{}]
	puts atomic.Int32 // the number of blocked uploads
}

func (b *slowBucket) Put(ctx context.Context, name string, data []byte, ifAbsent bool) error {
	if until := b.held.Load(); until != nil {
		b.puts.Add(1)
		<-*until
		b.puts.Add(-1)
	}
	return b.Memory.Put(ctx, name, data, ifAbsent)
}

// hold blocks uploads until the returned function is called.
func (b *slowBucket) hold() (release func()) {
	until := make(chan struct{})
	b.held.Store(&until)
	return sync.OnceFunc(func() {
		b.held.Store(nil)
		close(until)
	})
}

// keepIn makes every backup location except "nowhere" resolve to b, for the duration of the test.
func keepIn(t *testing.T, b backup.Bucket) {
	t.Helper()
	before := node.OpenBucket
	t.Cleanup(func() { node.OpenBucket = before })
	node.OpenBucket = func(location string) (backup.Bucket, error) {
		if location == "nowhere" {
			return nil, errors.New("no such location")
		}
		return b, nil
	}
}

// TestArchivedLogIsCompleteAfterBucketHangs checks that writes succeed while backup storage hangs and leaders change, and that the
// archived log finally matches the leaders' logs.
func TestArchivedLogIsCompleteAfterBucketHangs(t *testing.T) {
	long.Test(t, "waits until requests to a bucket time out")
	b := &slowBucket{Memory: &buckettest.Memory{}}
	keepIn(t, b)
	list := startThree(t, "shards 2", "backup-to bucket", "backup-interval 0", "backup-log-interval 1")
	write := func(round int) {
		for i := range 200 {
			for _, key := range []string{"a", "c"} {
				if got := follow(t, list, fmt.Sprintf("SET %s %d:%d", key, round, i)); got != "+OK\r\n" {
					t.Errorf("%q", got)
				}
			}
		}
	}
	for round := range 3 {
		release := b.hold()
		defer release()
		write(3 * round)
		servertest.Eventually(t, "an upload is blocked", func() bool { return b.puts.Load() > 0 })
		write(3*round + 1)
		if round == 1 {
			release()
		}
		for _, ts := range list {
			for _, sh := range ts.host.Node.Local() {
				if sh.Group.CanRead() {
					if err := sh.Group.TransferToFurthest(); err != nil {
						t.Log("leadership transfer failed: ", err)
					}
				}
			}
		}
		write(3*round + 2)
		if err := list[round].host.Node.Checkpoint(); err != nil {
			t.Fatal(err)
		}
		release()
	}
	location, err := backup.Open(context.Background(), b)
	if err != nil {
		t.Fatal(err)
	}
	for _, shard := range list[0].host.Node.Member.View().Metadata.Shards {
		var leader *node.Shard
		servertest.Eventually(t, "the whole log is archived", func() bool {
			for _, ts := range list {
				for _, l := range ts.host.Node.ArchivedLogs() {
					sh := ts.host.Node.Shard(l.Shard)
					if l.Shard == shard.ID && l.Index == sh.Group.Settled() && l.Behind == 0 && l.Error == "" {
						leader = sh
						return true
					}
				}
			}
			return false
		})
		got, err := buckettest.Log(context.Background(), location, list[0].host.Node.Member.ID.Cluster, shard.ID)
		if err != nil || len(got) < 1800 || got[0].Index > 2 {
			t.Fatalf("%d entries of shard %d, %v", len(got), shard.ID, err)
		}
		_, want, err := leader.Group.ReadSettled(got[0].Index-1, 1<<30, func() {})
		if err != nil || len(got) > len(want) {
			t.Fatalf("%d entries, and the leader has %d: %v", len(got), len(want), err)
		}
		for i, e := range got {
			if e.Index != want[i].Index || e.Term != want[i].Term || want[i].Type == raft.LogCommand && !bytes.Equal(e.Data, want[i].Data) {
				t.Fatalf("archived entry %d of term %d differs from the leader's", e.Index, e.Term)
			}
		}
	}
}

// TestUnarchivedLogSurvivesRestarts checks that a single node keeps log entries across checkpoints and restarts until they are archived.
// The backup location can be changed at run time, and an invalid one does not affect writes.
func TestUnarchivedLogSurvivesRestarts(t *testing.T) {
	long.Costly(t, "restarts a server several times")
	b := &slowBucket{Memory: &buckettest.Memory{}}
	keepIn(t, b)
	dir := t.TempDir()
	lines := []string{"dir " + dir, "save 1 1", "backup-to bucket", "backup-interval 0", "backup-log-interval 1"}
	release := b.hold()
	defer release()
	for n := range 3 {
		s := start(t, append(lines, "enable-protected-configs yes")...)
		c := s.dial()
		for i := range 100 {
			c.Must(fmt.Sprintf("SET %d:%d x", n, i), "+OK\r\n")
		}
		if n == 2 {
			release()
		}
		if err := s.host.Node.Checkpoint(); err != nil {
			t.Fatal(err)
		}
		if n == 1 {
			servertest.Eventually(t, "the node waits for the bucket", func() bool { return b.puts.Load() > 0 })
		}
		if n < 2 { // a hanging upload must not prevent the shutdown
			s.end(true)
			continue
		}
		wantInfo := func(name, want string) {
			t.Helper()
			servertest.Eventually(t, name+" is "+want, func() bool {
				_, rest, _ := strings.Cut(c.Do("INFO", "persistence"), "\r\n"+name+":")
				got, _, _ := strings.Cut(rest, "\r\n")
				return got == want
			})
		}
		wantArchived := func(entries int) {
			t.Helper()
			servertest.Eventually(t, "the whole log is archived", func() bool {
				l := s.host.Node.ArchivedLogs()
				return len(l) == 1 && l[0].Index == s.host.Node.Sole().Group.Settled()
			})
			location, err := backup.Open(context.Background(), b)
			if err != nil {
				t.Fatal(err)
			}
			got, err := buckettest.Log(context.Background(), location, s.host.Node.Member.ID.Cluster, 1)
			if err != nil || len(got) < entries || got[0].Index != 1 {
				t.Fatalf("%d entries: %v", len(got), err)
			}
		}
		wantArchived(300)
		wantInfo("backup_log_behind_seconds", "0")
		c.Must("CONFIG SET backup-to nowhere", "+OK\r\n")
		wantInfo("backup_log_last_error", "invalid backup location: no such location")
		c.Must("SET later x", "+OK\r\n")
		c.Must("CONFIG SET backup-to another", "+OK\r\n")
		wantInfo("backup_log_last_error", "")
		wantArchived(301)
		c.Must("CONFIG SET backup-log-interval 0", "+OK\r\n")
		wantInfo("backup_log_behind_seconds", "-1")
	}
}
