package node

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
	"github.com/larder-db/larder/backup/buckettest"
	"github.com/larder-db/larder/engine"
)

// replicaLog is a replica's log, as a group gives it out. Its clock is at 1000 times the number of the last entry.
type replicaLog struct {
	first   uint64 // 1 at first
	entries []raft.Log
	term    uint64 // 0: it does not lead
	kept    uint64
}

func (l *replicaLog) last() uint64                     { return uint64(len(l.entries)) }
func (l *replicaLog) Leadership() (uint64, bool)       { return l.term, l.term > 0 }
func (l *replicaLog) Settled() uint64                  { return l.last() }
func (l *replicaLog) FirstIndex() (uint64, error)      { return l.first, nil }
func (l *replicaLog) KeepForArchive(i uint64, _ int64) { l.kept = i }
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

// append adds a command of so many bytes, or with 0 an entry that is none.
func (l *replicaLog) append(size int) {
	e := raft.Log{Index: l.last() + 1, Term: l.term, Type: raft.LogNoop}
	if size > 0 {
		e.Type, e.Data = raft.LogCommand, make([]byte, 60+size)
		e.Data[0] = engine.FeatureLevel
		binary.LittleEndian.PutUint64(e.Data[1:], e.Index*1000)
		binary.LittleEndian.PutUint64(e.Data[50:], e.Index<<8+e.Term)
	}
	l.entries = append(l.entries, e)
}

// elect makes it the leader of a term.
func (l *replicaLog) elect(term uint64) {
	l.term = term
	l.append(0)
}

const testCluster = "0123456789012345678901234567890123456789"

func archiveOf(l *replicaLog) *logArchive {
	return &logArchive{log: l, cluster: testCluster, shard: 3, logger: slog.New(slog.DiscardHandler), pace: func() {},
		timeout: func(int) time.Duration { return time.Hour }, use: func() (func(), bool) { return func() {}, true }}
}

// run does all steps that are due at a moment, and says whether all of the log is there.
func (a *logArchive) run(t *testing.T, place *backup.Place) bool {
	t.Helper()
	for now := time.Now(); ; {
		if _, ok := a.poll(now, 1<<20); !ok {
			s := a.state()
			return s.err == nil && s.last.index == a.log.Settled()
		}
		a.beginUpload(now)
		round := a.state().generation
		more, err := a.upload(context.Background(), place)
		a.endUpload(round, now, 10*time.Second, more, err, 0.5)
	}
}

// holds wants the place to have the log from an entry on.
func (l *replicaLog) holds(t *testing.T, place *backup.Place, from uint64) {
	t.Helper()
	got, err := buckettest.Log(context.Background(), place, testCluster, 3)
	if err != nil || uint64(len(got)) != l.last()-from+1 {
		t.Fatalf("%d entries can be restored, of %d from %d on: %v", len(got), l.last(), from, err)
	}
	for i, e := range got {
		want := l.entries[from-1+uint64(i)]
		if e.Index != want.Index || e.Term != want.Term || !bytes.Equal(e.Data, want.Data) {
			t.Fatalf("entry %d of term %d stands for entry %d of term %d", e.Index, e.Term, want.Index, want.Term)
		}
	}
}

func placeOf(t *testing.T, b backup.Bucket) *backup.Place {
	t.Helper()
	place, err := backup.Create(context.Background(), b, nil)
	if err != nil {
		t.Fatal(err)
	}
	return place
}

// TestArchiveIsTheLog: whatever goes wrong with the bucket, and whoever leads, the stretches are the log in the end.
func TestArchiveIsTheLog(t *testing.T) {
	for seed := range uint64(6) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				random := rand.New(rand.NewPCG(seed, 17))
				b, away := &buckettest.Memory{}, 0
				place := placeOf(t, b)
				b.Fault = func(int, string) buckettest.Fault {
					if away--; away > 0 {
						return buckettest.Fails
					}
					if random.IntN(300) == 0 {
						away = random.IntN(30)
					}
					return buckettest.Fault(max(random.IntN(12)-8, 0))
				}
				l := &replicaLog{first: 1}
				l.elect(1)
				leaders := []*logArchive{archiveOf(l), archiveOf(l), archiveOf(l)}
				leader := leaders[0]
				for range 200 {
					switch dice := random.IntN(100); {
					case dice < 60:
						l.append(1 + random.IntN(100))
					case dice == 60 && random.IntN(4) == 0:
						l.append(maxChunkBytes + random.IntN(maxChunkBytes))
					case dice < 65: // the others know nothing of what this one has sent since they led
						leader = leaders[random.IntN(len(leaders))]
						l.elect(l.term + 1)
					default:
						time.Sleep(time.Duration(random.IntN(20)) * time.Second)
						leader.run(t, place)
						l.first = max(l.first, l.kept) // a checkpoint cuts it
					}
				}
				for !leader.run(t, place) {
					time.Sleep(time.Minute)
				}
				l.holds(t, placeOf(t, buckettest.Of(b.Objects())), 1)
			})
		})
	}
}

// TestArchiveAfterALossOfPower: the log has lost entries that the place has, and gives their indexes to others.
func TestArchiveAfterALossOfPower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &buckettest.Memory{}
		place := placeOf(t, b)
		l := &replicaLog{first: 1}
		l.elect(1)
		for range 5 {
			a := archiveOf(l)
			for range 4 {
				for range 3 {
					l.append(10)
				}
				time.Sleep(time.Minute)
				if !a.run(t, place) {
					t.Fatal("it was not stored")
				}
			}
			before := b.Objects()
			l.entries = l.entries[:l.last()-5]
			l.elect(l.term + 1)
			if a = archiveOf(l); !a.run(t, place) {
				t.Fatal("it was not stored")
			}
			l.holds(t, place, 1)
			for name, data := range before {
				if !bytes.Equal(b.Objects()[name], data) {
					t.Fatalf("%s was replaced", name)
				}
			}
		}
	})
}

// TestArchiveWithAHole: the bucket was away for longer than the log is kept.
func TestArchiveWithAHole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &buckettest.Memory{}
		place := placeOf(t, b)
		l := &replicaLog{first: 1}
		l.elect(1)
		a := archiveOf(l)
		var said bytes.Buffer
		a.logger = slog.New(slog.NewTextHandler(&said, nil))
		l.append(10)
		if !a.run(t, place) || said.Len() > 0 {
			t.Fatal("it was not stored: ", said.String())
		}
		for range 10 {
			l.append(10)
		}
		for _, leader := range []*logArchive{a, archiveOf(l)} { // one that knows how far it was, and one that looks
			leader.logger = a.logger
			said.Reset()
			l.first = l.last() - 3
			time.Sleep(time.Minute)
			if !leader.run(t, place) {
				t.Fatal("it does not go on")
			}
			l.holds(t, place, l.first+1)
			if needs := leader.state().minBackupIndex; needs != l.first || !strings.Contains(said.String(), "next backup") {
				t.Errorf("a restore needs a backup from %d on, and it said %d: %s", l.first, needs, said.String())
			}
			for range 10 {
				l.append(10)
			}
		}
	})
}

// TestPiecesThatAreMissing: a large entry was interrupted, and another leader does not take it for stored.
func TestPiecesThatAreMissing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &buckettest.Memory{}
		place := placeOf(t, b)
		broken := true
		b.Fault = func(_ int, what string) buckettest.Fault {
			if broken && strings.Contains(what, "-2of2") {
				return buckettest.Fails
			}
			return buckettest.None
		}
		l := &replicaLog{first: 1}
		l.elect(1)
		l.append(backup.StretchSize + 1)
		if a := archiveOf(l); a.run(t, place) || a.state().last.index != 1 {
			t.Fatal("half of an entry is taken for the whole")
		}
		broken = false
		l.elect(2)
		if !archiveOf(l).run(t, place) {
			t.Fatal("it was not stored")
		}
		l.holds(t, place, 1)
	})
}

// TestHowFarTheArchiveIs: the age of the oldest write that is not there, as the shard's clock has it.
func TestHowFarTheArchiveIs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &buckettest.Memory{}
		place, away := placeOf(t, b), false
		b.Fault = func(int, string) buckettest.Fault {
			if away {
				return buckettest.Fails
			}
			return buckettest.None
		}
		l := &replicaLog{first: 1}
		a := archiveOf(l)
		look := func() ArchivedLog {
			t.Helper()
			s, ok := a.status(time.Now())
			if !ok {
				t.Fatal("it does not lead")
			}
			return s
		}
		l.elect(1)
		l.append(10)
		a.run(t, place)
		if s := look(); s.Index != 2 || s.Time.UnixMilli() != 2000 || s.Behind != 0 || s.Error != "" || !s.Failing.IsZero() {
			t.Errorf("%+v", s)
		}
		away = true
		for range 3 {
			l.append(10)
			time.Sleep(time.Minute)
			a.run(t, place)
		}
		if s := look(); s.Index != 2 || s.Behind != 2*time.Second || !strings.Contains(s.Error, "fault") || time.Since(s.Failing) < 2*time.Minute {
			t.Errorf("%+v", s)
		}
		away = false
		time.Sleep(time.Minute)
		if a.run(t, place); look().Behind != 0 || look().Error != "" {
			t.Errorf("%+v", look())
		}
		a.beginUpload(time.Now())
		time.Sleep(3 * time.Hour)
		if s := look(); !strings.Contains(s.Error, "no answer") {
			t.Errorf("%+v", s)
		}
		l.term = 0
		if _, ok := a.status(time.Now()); ok {
			t.Error("it leads no more")
		}
	})
}

func TestArchiveAlarm(t *testing.T) {
	var said bytes.Buffer
	log := slog.New(slog.NewTextHandler(&said, nil))
	var a archiveAlarm
	start := time.Unix(1e9, 0)
	for _, c := range []struct {
		after, failing time.Duration // failing 0: all is well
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
		said.Reset()
		list := []ArchivedLog{{Shard: 1}, {Shard: 2}}
		now := start.Add(c.after)
		if c.failing > 0 {
			list[1].Failing = now.Add(-c.failing)
		}
		if a.check(log, now, list); !strings.Contains(said.String(), c.want) || (c.want == "") != (said.Len() == 0) {
			t.Errorf("after %v it says %q, not %q", c.after, said.String(), c.want)
		}
	}
}

// TestFoldersForBackupsHaveWholePaths: a server runs in its data folder, and would keep them there.
func TestFoldersForBackupsHaveWholePaths(t *testing.T) {
	if b, err := OpenBucket("backups"); err == nil {
		t.Errorf("backups go to %s", b.Describe())
	}
	if _, err := OpenBucket(t.TempDir()); err != nil {
		t.Error(err)
	}
}
