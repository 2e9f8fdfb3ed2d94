package archiver

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/test/buckettest"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/snapshot"
)

// backupWorld simulates a single-shard cluster and its backup location, with a manual clock.
type backupWorld struct {
	t           *testing.T
	now         time.Time
	leads       atomic.Bool
	unreachable atomic.Bool // the backup location is unreachable
	conf        config.Backup
	bucket      *buckettest.Memory
	md          metadata.Cluster
	stream      []byte
	hold        chan struct{} // if not nil, Snapshot blocks until it is closed
	log         bytes.Buffer
	drawn       uint64
	needs       map[uint32]uint64 // gaps in the archived log; see logGaps.minIndexes
	term        uint64            // of the leader of shard 1
}

func (w *backupWorld) Metadata(context.Context) (metadata.Cluster, error) { return w.md.Clone(), nil }

func (w *backupWorld) Snapshot(ctx context.Context, _ uint32) (io.ReadCloser, error) {
	if w.hold != nil {
		select {
		case <-w.hold:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	return io.NopCloser(bytes.NewReader(w.stream)), nil
}

func (w *backupWorld) collectLogs(context.Context) map[uint32]status.ArchivedLog {
	return map[uint32]status.ArchivedLog{1: {Shard: 1, Term: w.term, Needs: w.needs[1]}}
}

func (*backupWorld) EndLogLease(context.Context, string) {}

// Cut implements backup.Source. A single shard needs neither a restore point nor its log.
func (w *backupWorld) Cut(context.Context) (metadata.Cut, error) {
	return metadata.Cut{}, metadata.ErrNoRestorePoint
}

// Log implements backup.Source.
func (w *backupWorld) Log(context.Context, uint32, uint64, uint64) (io.ReadCloser, error) {
	return nil, metadata.ErrNoRestorePoint
}

func newBackupWorld(t *testing.T) *backupWorld {
	t.Helper()
	w := &backupWorld{t: t, now: time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC), bucket: &buckettest.Memory{}, conf: config.Backup{To: "memory", Interval: 24 * time.Hour}}
	w.leads.Store(true)
	var err error
	w.md, err = metadata.Found(strings.Repeat("c", 40), 7, metadata.Node{ID: metadata.NodeID(strings.Repeat("a", 40)), Client: "127.0.0.1:1", Peer: "127.0.0.1:2", FeatureLevel: 1}, 1, 3)
	w.must(err)
	quiet := slog.New(slog.DiscardHandler)
	e, err := engine.Open(engine.Options{Store: store.Options{FS: vfs.NewMem(), Dir: "db", Logger: quiet}, Random: func() uint64 { return 7 }, Reserve: 8 << 30, Logger: quiet})
	w.must(err)
	defer func() { w.must(e.Close()) }()
	b := &engine.Batch{}
	args := [][]byte{[]byte("SET"), []byte("key"), []byte("value")}
	b.AddWrite(command.Lookup(args[0]), 0, args)
	w.must(e.Apply(5, 2, b.Seal(engine.Header{Clock: w.now.UnixMilli()}), nil))
	c, err := e.BeginCheckpoint()
	w.must(err)
	w.must(c.Commit(5, 2, nil, 0))
	pinned, err := snapshot.Pin(e, w.md.ClusterID, 1)
	w.must(err)
	defer func() { w.must(pinned.Close()) }()
	var out bytes.Buffer
	_, err = pinned.Write(&out)
	w.must(err)
	w.stream = out.Bytes()
	return w
}

func (w *backupWorld) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

var errUnreachable = errors.New("the location is unreachable")

// leader returns the scheduler of a node that has just become the leader.
func (w *backupWorld) leader() *scheduler {
	return newScheduler(schedulerDeps{
		omitted: func() metadata.DatabaseSet { return metadata.DatabaseSet{} },
		config:  func() *config.Backup { return &w.conf }, leads: w.leads.Load, clusterID: func() string { return w.md.ClusterID },
		openLocation: func(ctx context.Context) (*backup.Location, backup.Bucket, error) {
			if w.unreachable.Load() {
				return nil, nil, errUnreachable
			}
			p, err := backup.Create(ctx, w.bucket, nil)
			return p, w.bucket, err
		},
		source: func() backup.Source { return w }, collectLogs: w.collectLogs, clock: func() time.Time { return w.now },
		random: func() uint64 { w.drawn++; return w.drawn }, log: slog.New(slog.NewTextHandler(&w.log, nil)),
	})
}

// after advances the clock, polls, waits for the round, and checks the number of backups.
func (w *backupWorld) after(d time.Duration, b *scheduler, want int) {
	w.t.Helper()
	w.now = w.now.Add(d)
	b.poll(w.t.Context())
	b.rounds.Wait()
	if n := w.count(); n != want {
		w.t.Fatalf("%s: %d backups, want %d; %+v\n%s", w.now.Format(time.DateTime), n, want, b.status(), w.log.String())
	}
}

func (w *backupWorld) count() (n int) {
	for name := range w.bucket.Objects() {
		if strings.HasSuffix(name, "/manifest.json") {
			n++
		}
	}
	return n
}

func TestBackupsAreTakenWhenDue(t *testing.T) {
	w := newBackupWorld(t)
	a := w.leader()
	w.after(0, a, 1)
	w.after(time.Second, a, 1)
	w.after(24*time.Hour-2*time.Second, a, 1)
	w.after(time.Second, a, 2)
	w.after(12*time.Hour, a, 2)
	other := w.leader() // has to list the location first
	w.after(time.Second, other, 2)
	w.after(12*time.Hour, other, 3)
	w.conf.Interval = 0
	w.after(100*time.Hour, other, 3)
	w.conf.Interval, w.conf.Retention = 24*time.Hour, 24*time.Hour
	w.after(time.Second, other, 2) // two of the four are not needed any more
	w.leads.Store(false)
	w.after(100*time.Hour, other, 2)
	if s := other.status(); s != nil {
		t.Errorf("a follower has the status %+v", s)
	}
	if _, err := other.requestBackup(t.Context()); !errors.Is(err, raftfsm.ErrNotLeader) {
		t.Errorf("a follower begins a backup: %v", err)
	}
}

// TestBackupsFail checks the backoff, the hourly warning about a late backup, and the error in the status.
func TestBackupsFail(t *testing.T) {
	w := newBackupWorld(t)
	b := w.leader()
	w.after(0, b, 1)
	w.unreachable.Store(true)
	w.now = w.now.Add(24 * time.Hour)
	rounds, fails := 0, 0
	for range 10 * 3600 {
		w.now = w.now.Add(time.Second)
		b.poll(t.Context())
		b.rounds.Wait()
		if b.mu.failures != fails {
			rounds, fails = rounds+1, b.mu.failures
		}
	}
	s := b.status()
	if rounds < 20 || rounds > 130 || !s.Late || !strings.Contains(s.Error, "unreachable") || s.LastOK == 0 {
		t.Errorf("%d rounds in ten hours, %+v", rounds, s)
	}
	if late, failed := strings.Count(w.log.String(), "is late"), strings.Count(w.log.String(), "backup failed"); late < 4 || late > 5 || failed != 1 {
		t.Errorf("%d warnings of being late, %d of failures", late, failed)
	}
	w.unreachable.Store(false)
	w.after(10*time.Minute, b, 2)
	if s := b.status(); s.Late || s.Error != "" {
		t.Errorf("%+v", s)
	}
}

func TestBackupsWaitForSlots(t *testing.T) {
	w := newBackupWorld(t)
	w.md.Migrations = []metadata.Migration{{ID: 1, From: 1, To: 2, Slots: []metadata.Range{{From: 1, To: 2}}, State: metadata.MigrationCopying}}
	b := w.leader()
	w.after(0, b, 0)
	if s := b.status(); s.Error != "" {
		t.Errorf("a postponed backup has an error: %+v", s)
	}
	w.md.Migrations = nil
	w.after(time.Second, b, 0)
	w.after(backupPostponeDelay, b, 1)
}

// A request must not time out behind a long pruning, nor wait for the next poll after it.
func TestBackupIsQueuedBehindAPruning(t *testing.T) {
	w := newBackupWorld(t)
	w.conf.Retention = time.Hour
	b := w.leader()
	var name string
	var err error
	w.bucket.Fault = func(int, string) buckettest.Fault {
		var client sync.WaitGroup // this goroutine holds the bucket's lock
		client.Go(func() {
			if s := b.status(); s.Last != "" && s.Running == nil && name == "" && err == nil {
				name, err = b.requestBackup(t.Context())
			}
		})
		client.Wait()
		return buckettest.None
	}
	w.after(0, b, 1)
	if err != nil || name == "" || len(b.wake) == 0 {
		t.Fatalf("got the name %q, the error %v and %d wake-ups, want a name and one wake-up", name, err, len(b.wake))
	}
	w.after(time.Second, b, 2)
	if last := b.status().Last; last != name {
		t.Errorf("got backup %s, want %s", last, name)
	}
}

// TestBackupsOnRequest requests and aborts backups while the scheduler runs.
func TestBackupsOnRequest(t *testing.T) {
	w := newBackupWorld(t)
	w.conf.Interval = 0
	b := w.leader()
	b.poll(t.Context())
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		b.run(ctx)
	}()
	w.hold = make(chan struct{})
	first, err := b.requestBackup(t.Context())
	w.must(err)
	again, err := b.requestBackup(t.Context())
	if s := b.status(); err != nil || again == first || s.Queued != again || s.Running == nil || s.Running.Shards != 1 {
		t.Errorf("%s and %s, %v, %+v", first, again, err, s)
	}
	w.must(b.remove(t.Context(), again))
	w.must(b.cancel(first))
	if s := b.status(); s.Running != nil || s.Error != "" || s.Canceled != first {
		t.Errorf("ended: %+v", s)
	}
	if err := b.remove(t.Context(), first); !errors.Is(err, backup.ErrNoBackup) {
		t.Errorf("removing a missing backup: %v", err)
	}
	second, err := b.requestBackup(t.Context())
	w.must(err)
	queued, err := b.requestBackup(t.Context()) // the running backup may lack writes from before this request
	w.must(err)
	if joined, err := b.requestBackup(t.Context()); err != nil || joined != queued || queued == second {
		t.Errorf("requests during backup %s got %s and %s (%v), want one new name", second, queued, joined, err)
	}
	close(w.hold)
	for b.status().Last != queued {
		b.wakeUp()
		time.Sleep(time.Millisecond)
	}
	if err := b.cancel(queued); !errors.Is(err, metadata.ErrRefused) || w.count() != 2 {
		t.Errorf("canceling a complete backup: got %v and %d backups, want a refusal and 2", err, w.count())
	}
	w.must(b.remove(t.Context(), second))
	w.must(b.remove(t.Context(), queued))
	if n := w.count(); n != 0 {
		t.Errorf("%d backups are left", n)
	}
	stop()
	<-ended
	if fmt.Sprint(b.status()) != "<nil>" {
		t.Error("a stopped scheduler has a status")
	}
}

func TestInterruptedManualBackupIsRepeated(t *testing.T) {
	for _, c := range []struct {
		name                           string
		sameLeader, completes, aborted bool
		want                           int
	}{
		{name: "by another leader", want: 1},
		{name: "by the same leader", sameLeader: true, want: 1},
		{name: "unless it has completed", completes: true, want: 1},
		{name: "unless it was cancelled", aborted: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newBackupWorld(t)
			w.conf.Interval = 0
			old, next := w.leader(), w.leader()
			w.after(0, old, 0)
			w.hold = make(chan struct{})
			request := &backupRequest{done: make(chan struct{})}
			old.mu.request = request
			old.poll(t.Context())
			<-request.done
			if c.aborted {
				w.must(old.remove(t.Context(), request.name))
			}
			next.noteLeaderStatus(old.status())
			if c.completes {
				close(w.hold)
				old.rounds.Wait()
			}
			w.leads.Store(false)
			old.poll(t.Context())
			old.rounds.Wait()
			w.hold = nil
			w.leads.Store(true)
			if c.sameLeader {
				next = old
			}
			w.after(time.Minute, next, c.want)
			w.after(time.Hour, next, c.want)
			if got, want := strings.Contains(w.log.String(), "interrupted="+request.name), !c.completes && !c.aborted; got != want {
				t.Errorf("the log names the interrupted backup: %v, want %v\n%s", got, want, w.log.String())
			}
		})
	}
}

// TestBackupHealsTheLog checks that a gap in the archived log causes a backup at once, but at most one per hour.
func TestBackupHealsTheLog(t *testing.T) {
	w := newBackupWorld(t)
	w.conf.LogInterval = 10 * time.Second
	b := w.leader()
	w.after(0, b, 1)
	w.after(time.Minute, b, 1)
	w.needs = map[uint32]uint64{1: 5} // the index of the backup
	w.after(time.Minute, b, 1)
	w.after(time.Second, b, 1)
	w.needs = map[uint32]uint64{1: 9}
	w.after(gapQueryInterval, b, 1) // the scheduler learns of the gap
	w.after(time.Second, b, 2)
	if !strings.Contains(w.log.String(), "has a gap") {
		t.Error(w.log.String())
	}
	for range 50 { // the new backup does not cover the gap either
		w.after(time.Minute, b, 2)
	}
	w.after(10*time.Minute, b, 3)
	w.needs = nil
	w.after(2*time.Hour, b, 3)
	w.conf.Interval = 0
	w.needs = map[uint32]uint64{1: 9}
	w.after(2*time.Hour, b, 3)
	w.after(time.Minute, b, 3)
}

func TestEachRecoveryCausesABackup(t *testing.T) {
	var gaps logGaps
	now := time.Unix(1_800_000_000, 0)
	for term := uint64(1); term < 8<<20; term += 2 << 20 {
		gaps.noteReports(map[uint32]status.ArchivedLog{1: {Term: term, Needs: term}})
		if !gaps.needBackup(now) {
			t.Errorf("no backup is due in term %d", term)
		}
		gaps.noteBackupTaken(&backup.Manifest{Shards: []backup.Shard{{ID: 1, Index: term, Term: term}}}, now)
		if gaps.needBackup(now) {
			t.Errorf("a second backup is due in term %d", term)
		}
	}
}

// TestHolesOfEarlierLeaders checks that gaps are detected from the object names after the leader of a shard or of the meta
// group has changed.
func TestHolesOfEarlierLeaders(t *testing.T) {
	w := newBackupWorld(t)
	w.conf.LogInterval = 10 * time.Second
	w.after(0, w.leader(), 1)
	location, err := backup.Create(t.Context(), w.bucket, nil)
	w.must(err)
	put := func(from, to uint64) {
		t.Helper()
		var entries []backup.Entry
		for i := from; i <= to; i++ {
			entries = append(entries, backup.Entry{Index: i, Term: 2})
		}
		_, err := location.PutLog(t.Context(), backup.LogChunk{Cluster: w.md.ClusterID, Shard: 1, Before: 2, Clock: w.now.UnixMilli()}, entries)
		w.must(err)
	}
	put(6, 8)
	b := w.leader()
	w.after(time.Minute, b, 1)
	if got := b.status().Gaps.Needs; len(got) > 0 {
		t.Errorf("the status has the gaps %v, want none", got)
	}
	put(11, 12)
	w.term++
	w.conf.Interval = 0
	w.after(gapQueryInterval, b, 1)
	w.after(time.Second, b, 1)
	if got := b.status().Gaps.Needs; got[1] != 10 {
		t.Errorf("the status has the gaps %v, want one up to entry 10", got)
	}
	w.conf.Interval = time.Hour
	w.after(time.Minute, w.leader(), 2)
}

// TestFullPlaceIsCleared checks that obsolete backups are pruned when the location has no room for a new one.
func TestFullPlaceIsCleared(t *testing.T) {
	w := newBackupWorld(t)
	b := w.leader()
	w.after(0, b, 1)
	w.after(24*time.Hour, b, 2)
	w.after(24*time.Hour, b, 3)
	w.bucket.Fault = func(_ int, what string) buckettest.Fault {
		if strings.HasPrefix(what, "put ") {
			return buckettest.Fails
		}
		return buckettest.None
	}
	w.conf.Retention = 24 * time.Hour
	w.after(24*time.Hour, b, 1)
	if s := b.status(); s.Error == "" {
		t.Errorf("%+v", s)
	}
}

// TestNewLeaderKnowsBackups checks that a new leader lists backups even without backup-interval, and forgets a deleted one
// even if its parts remain.
func TestNewLeaderKnowsBackups(t *testing.T) {
	w := newBackupWorld(t)
	w.after(0, w.leader(), 1)
	w.conf.Interval = 0
	b := w.leader()
	w.after(time.Minute, b, 1)
	last := b.status().Last
	if last == "" {
		t.Fatal("the new leader knows of no backup")
	}
	w.bucket.Fault = func(_ int, what string) buckettest.Fault {
		if strings.HasPrefix(what, "delete ") && strings.Contains(what, ".part") {
			return buckettest.Fails
		}
		return buckettest.None
	}
	if err := b.remove(t.Context(), last); err == nil || b.status().Last != "" {
		t.Errorf("%v, and %q is the last one", err, b.status().Last)
	}
}

// A backup that was taken while the clock was ahead stops neither this leader's backups nor the next one's.
func TestBackupDatedInTheFutureDoesNotStopTheSchedule(t *testing.T) {
	const year = 365 * 24 * time.Hour
	w := newBackupWorld(t)
	w.conf.Retention = 7 * 24 * time.Hour
	b := w.leader()
	w.after(0, b, 1)
	w.after(24*time.Hour, b, 2)
	w.after(year, b, 3)
	w.after(time.Hour-year, b, 3)
	w.after(23*time.Hour, b, 4)
	w.after(24*time.Hour, w.leader(), 5)
	if !strings.Contains(w.log.String(), "dated in the future") {
		t.Errorf("the log does not mention the date:\n%s", &w.log)
	}
}
