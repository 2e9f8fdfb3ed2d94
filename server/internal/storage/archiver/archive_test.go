package archiver

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/internal/test/buckettest"
)

// replicaLog implements Log in memory. Its clock is 1000 times the index of the last entry.
type replicaLog struct {
	first   uint64 // initially 1
	entries []raft.Log
	term    uint64 // 0 if the replica does not lead
	kept    uint64
}

func (l *replicaLog) last() uint64                     { return uint64(len(l.entries)) }
func (l *replicaLog) Leadership() (uint64, bool)       { return l.term, l.term > 0 }
func (l *replicaLog) Settled() uint64                  { return l.last() }
func (l *replicaLog) FirstIndex() (uint64, error)      { return l.first, nil }
func (l *replicaLog) KeepForArchive(i uint64, _ int64) { l.kept = i }
func (l *replicaLog) OmitsKeys() bool                  { return false }
func (l *replicaLog) KeepNoneForArchive()              {}
func (l *replicaLog) Now() int64                       { return int64(l.last()) * 1000 }

func (l *replicaLog) TermAt(index uint64) (uint64, error) {
	if index < l.first || index > l.last() {
		return 0, raft.ErrLogNotFound
	}
	return l.entries[index-1].Term, nil
}

func (l *replicaLog) ReadSettled(index uint64, size int, rest func()) (before uint64, list []raft.Log, err error) {
	if index > 0 {
		before, err = l.TermAt(index)
	}
	if err != nil || index+1 < l.first {
		return 0, nil, raft.ErrLogNotFound
	}
	for _, e := range l.entries[index:] {
		if size -= len(e.Data); size < 0 && len(list) > 0 {
			break
		}
		list = append(list, e)
		rest()
	}
	return before, list, nil
}

// append adds a command of the given size, or a no-op entry if size is 0.
func (l *replicaLog) append(size int) {
	e := raft.Log{Index: l.last() + 1, Term: l.term, Type: raft.LogNoop}
	if size > 0 {
		e.Type, e.Data = raft.LogCommand, make([]byte, 60+size)
		e.Data[0] = 1 // the feature level
		binary.LittleEndian.PutUint64(e.Data[1:], e.Index*1000)
		binary.LittleEndian.PutUint64(e.Data[50:], e.Index<<8+e.Term)
	}
	l.entries = append(l.entries, e)
}

// elect makes the replica the leader of a term.
func (l *replicaLog) elect(term uint64) {
	l.term = term
	l.append(0)
}

const testCluster = "0123456789012345678901234567890123456789"

func archiveOf(l *replicaLog) *Archive {
	return &Archive{log: l, cluster: testCluster, shard: 3, logger: slog.New(slog.DiscardHandler), pace: func() {},
		timeout: func(int) time.Duration { return time.Hour }, use: func() (func(), bool) { return func() {}, true }}
}

// run performs all uploads that are due now, and reports whether the whole log is archived.
func (a *Archive) run(t *testing.T, location *backup.Location) bool {
	t.Helper()
	for now := time.Now(); ; {
		if _, ok := a.poll(now, 1<<20); !ok {
			s := a.state()
			return s.err == nil && s.last.index == a.log.Settled()
		}
		a.beginUpload(now)
		round := a.state().generation
		more, err := a.upload(context.Background(), location)
		a.endUpload(round, now, 10*time.Second, more, err, 0.5)
	}
}

// holds checks that the backup location has the log from the given index on.
func (l *replicaLog) holds(t *testing.T, location *backup.Location, from uint64) {
	t.Helper()
	got, err := buckettest.Log(context.Background(), location, testCluster, 3)
	if err != nil || uint64(len(got)) != l.last()-from+1 {
		t.Fatalf("%d entries can be restored, of %d from %d on: %v", len(got), l.last(), from, err)
	}
	for i, e := range got {
		want := l.entries[from-1+uint64(i)]
		if e.Index != want.Index || e.Term != want.Term || !bytes.Equal(e.Data, want.Data) {
			t.Fatalf("entry %d of term %d was archived instead of entry %d of term %d", e.Index, e.Term, want.Index, want.Term)
		}
	}
}

func locationOf(t *testing.T, b backup.Bucket) *backup.Location {
	t.Helper()
	location, err := backup.Create(context.Background(), b, nil)
	if err != nil {
		t.Fatal(err)
	}
	return location
}

// TestArchiveIsTheLog checks that the archived chunks eventually equal the log, despite bucket faults and leader changes.
func TestArchiveIsTheLog(t *testing.T) {
	for seed := range uint64(6) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				random := rand.New(rand.NewPCG(seed, 17))
				b, outage := &buckettest.Memory{}, 0
				location := locationOf(t, b)
				b.Fault = func(int, string) buckettest.Fault {
					if outage--; outage > 0 {
						return buckettest.Fails
					}
					if random.IntN(300) == 0 {
						outage = random.IntN(30)
					}
					return buckettest.Fault(max(random.IntN(12)-8, 0))
				}
				l := &replicaLog{first: 1}
				l.elect(1)
				leaders := []*Archive{archiveOf(l), archiveOf(l), archiveOf(l)}
				leader := leaders[0]
				for range 200 {
					switch dice := random.IntN(100); {
					case dice < 60:
						l.append(1 + random.IntN(100))
					case dice == 60 && random.IntN(4) == 0:
						l.append(maxChunkBytes + random.IntN(maxChunkBytes))
					case dice < 65: // the new leader does not know of the previous leader's uploads
						leader = leaders[random.IntN(len(leaders))]
						l.elect(l.term + 1)
					default:
						time.Sleep(time.Duration(random.IntN(20)) * time.Second)
						leader.run(t, location)
						l.first = max(l.first, l.kept) // a checkpoint truncates the log
					}
				}
				for !leader.run(t, location) {
					time.Sleep(time.Minute)
				}
				l.holds(t, locationOf(t, buckettest.Of(b.Objects())), 1)
			})
		})
	}
}

// TestArchiveAfterALossOfPower covers a log that has lost archived entries, and reuses their indexes.
func TestArchiveAfterALossOfPower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &buckettest.Memory{}
		location := locationOf(t, b)
		l := &replicaLog{first: 1}
		l.elect(1)
		for range 5 {
			a := archiveOf(l)
			for range 4 {
				for range 3 {
					l.append(10)
				}
				time.Sleep(time.Minute)
				if !a.run(t, location) {
					t.Fatal("the log was not archived")
				}
			}
			before := b.Objects()
			l.entries = l.entries[:l.last()-5]
			l.elect(l.term + 1)
			if a = archiveOf(l); !a.run(t, location) {
				t.Fatal("the log was not archived")
			}
			l.holds(t, location, 1)
			if name := fmt.Sprintf("%s/branches/3_%d_%d_%d", testCluster, l.term, l.last()-1, l.term-1); b.Objects()[name] == nil {
				t.Errorf("the branch %s is not recorded", name)
			}
			for name, data := range before {
				if !bytes.Equal(b.Objects()[name], data) {
					t.Fatalf("%s was replaced", name)
				}
			}
		}
	})
}

// TestArchiveWithAHole covers a bucket that was unreachable for longer than the log is retained.
func TestArchiveWithAHole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &buckettest.Memory{}
		location := locationOf(t, b)
		l := &replicaLog{first: 1}
		l.elect(1)
		a := archiveOf(l)
		var logged bytes.Buffer
		a.logger = slog.New(slog.NewTextHandler(&logged, nil))
		l.append(10)
		if !a.run(t, location) || logged.Len() > 0 {
			t.Fatal("the log was not archived: ", logged.String())
		}
		for range 10 {
			l.append(10)
		}
		for _, leader := range []*Archive{a, archiveOf(l)} { // the second leader has to list the location
			skipped := l.last() - 9
			leader.logger = a.logger
			logged.Reset()
			l.first = l.last() - 3
			time.Sleep(time.Minute)
			if !leader.run(t, location) {
				t.Fatal("archiving does not resume after a gap")
			}
			l.holds(t, location, l.first+1)
			if name := fmt.Sprintf("%s/gaps/3_%d_%d", testCluster, skipped, l.first); b.Objects()[name] == nil {
				t.Errorf("the gap %s is not recorded", name)
			}
			if needs := leader.state().minBackupIndex; needs != l.first || !strings.Contains(logged.String(), "next backup") {
				t.Errorf("want minBackupIndex %d and a warning, got %d: %s", l.first, needs, logged.String())
			}
			for range 10 {
				l.append(10)
			}
		}
	})
}

// TestPiecesThatAreMissing checks that the next leader repeats the interrupted upload of a large entry.
func TestPiecesThatAreMissing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &buckettest.Memory{}
		location := locationOf(t, b)
		broken := true
		b.Fault = func(_ int, what string) buckettest.Fault {
			if broken && strings.Contains(what, "-2of2") {
				return buckettest.Fails
			}
			return buckettest.None
		}
		l := &replicaLog{first: 1}
		l.elect(1)
		l.append(backup.LogChunkSize + 1)
		if a := archiveOf(l); a.run(t, location) || a.state().last.index != 1 {
			t.Fatal("a partly uploaded entry counts as archived")
		}
		broken = false
		l.elect(2)
		if !archiveOf(l).run(t, location) {
			t.Fatal("the log was not archived")
		}
		l.holds(t, location, 1)
	})
}

// TestHowFarTheArchiveIs checks the reported age of the oldest unarchived write, by the shard's clock.
func TestHowFarTheArchiveIs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &buckettest.Memory{}
		location, outage := locationOf(t, b), false
		b.Fault = func(int, string) buckettest.Fault {
			if outage {
				return buckettest.Fails
			}
			return buckettest.None
		}
		l := &replicaLog{first: 1}
		a := archiveOf(l)
		status := func() ArchivedLog {
			t.Helper()
			s, ok := a.status(time.Now())
			if !ok {
				t.Fatal("the leader has no status")
			}
			return s
		}
		l.elect(1)
		l.append(10)
		a.run(t, location)
		if s := status(); s.Index != 2 || s.Time.UnixMilli() != 2000 || s.Behind != 0 || s.Error != "" || !s.Failing.IsZero() {
			t.Errorf("%+v", s)
		}
		outage = true
		for range 3 {
			l.append(10)
			time.Sleep(time.Minute)
			a.run(t, location)
		}
		if s := status(); s.Index != 2 || s.Behind != 2*time.Second || !strings.Contains(s.Error, "fault") || time.Since(s.Failing) < 2*time.Minute {
			t.Errorf("%+v", s)
		}
		outage = false
		time.Sleep(time.Minute)
		if a.run(t, location); status().Behind != 0 || status().Error != "" {
			t.Errorf("%+v", status())
		}
		a.beginUpload(time.Now())
		time.Sleep(3 * time.Hour)
		if s := status(); !strings.Contains(s.Error, "no response") {
			t.Errorf("%+v", s)
		}
		l.term = 0
		if _, ok := a.status(time.Now()); ok {
			t.Error("a former leader has a status")
		}
	})
}

func TestArchiveAlarm(t *testing.T) {
	var logged bytes.Buffer
	log := slog.New(slog.NewTextHandler(&logged, nil))
	var a archiveAlarm
	start := time.Unix(1e9, 0)
	for _, c := range []struct {
		after, failing time.Duration // failing is 0 if uploads succeed
		want           string
	}{
		{0, 0, ""},
		{time.Minute, 10 * time.Second, ""},
		{2 * time.Minute, 70 * time.Second, "not stored"},
		{3 * time.Minute, 130 * time.Second, ""},
		{63 * time.Minute, time.Hour, "not stored"},
		{64 * time.Minute, 0, "again"},
		{65 * time.Minute, 0, ""},
	} {
		logged.Reset()
		list := []ArchivedLog{{Shard: 1}, {Shard: 2}}
		now := start.Add(c.after)
		if c.failing > 0 {
			list[1].Failing = now.Add(-c.failing)
		}
		if a.check(log, now, list); !strings.Contains(logged.String(), c.want) || (c.want == "") != (logged.Len() == 0) {
			t.Errorf("after %v: logged %q, want %q", c.after, logged.String(), c.want)
		}
	}
}

// TestBackupDirectoryMustBeAbsolute checks that relative paths are rejected. They would point into the data directory.
func TestBackupDirectoryMustBeAbsolute(t *testing.T) {
	if b, err := OpenBucket("backups"); err == nil {
		t.Errorf("backups go to %s", b.Describe())
	}
	if _, err := OpenBucket(t.TempDir()); err != nil {
		t.Error(err)
	}
}
