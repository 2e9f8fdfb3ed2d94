package backup_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/internal/test/buckettest"
)

// storeLogChunks stores the same log chunks for shards 1 and 2. Each is described as "FIRST-LAST PREVIOUS_TERM TERM SECOND".
func storeLogChunks(t *testing.T, location *backup.Location, chunks ...string) {
	t.Helper()
	for _, text := range chunks {
		var first, last, before, term uint64
		var second int64
		if _, err := fmt.Sscanf(text, "%d-%d %d %d %d", &first, &last, &before, &term, &second); err != nil {
			t.Fatal(err)
		}
		var entries []backup.Entry
		for i := first; i <= last; i++ {
			entries = append(entries, backup.Entry{Index: i, Term: term})
		}
		for shard := uint32(1); shard <= 2; shard++ {
			header := backup.LogChunk{Cluster: strings.Repeat("c", 40), Shard: shard, Before: before, Clock: 1_700_000_000_000 + 1000*second}
			if _, err := location.PutLog(context.Background(), header, entries); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// TestRestorePlanSelectsLogChunks takes a backup at entry 5, term 2, second 0, and checks which chunks a restore replays for various
// targets, and for logs with overlaps, abandoned branches and gaps.
func TestRestorePlanSelectsLogChunks(t *testing.T) {
	second := func(n int) backup.Target { return backup.Target{At: time.UnixMilli(1_700_000_000_000 + 1000*int64(n))} }
	plain := []string{"1-5 0 2 0", "6-8 2 2 10", "9-9 2 3 20", "10-12 3 3 30"}
	for what, c := range map[string]struct {
		log       []string
		target    backup.Target
		want      string // first indexes of the chunks to replay, or part of the error
		abandoned int
	}{
		"newest":                    {plain, backup.Target{}, "6 9 10", 0},
		"no log":                    {nil, backup.Target{}, "", 0},
		"the backup alone":          {plain, backup.Target{Backup: "20261218T033658Z-7f3a"}, "", 0},
		"a time between chunks":     {plain, second(15), "6 9", 0},
		"the time of an entry":      {plain, second(20), "6 9 10", 0},
		"after the last entry":      {plain, second(90), "6 9 10", 0},
		"before the backup":         {plain, second(-1), "earlier than the first backup", 0},
		"an unknown backup":         {plain, backup.Target{Backup: "x", At: second(1).At}, "no such backup", 0},
		"an index with two shards":  {plain, backup.Target{Index: 7}, "specify a time or a restore point", 0},
		"overlap":                   {[]string{"1-7 0 2 5", "3-8 2 2 10", "6-6 2 2 3", "7-12 2 2 30"}, backup.Target{}, "3 7", 0},
		"an abandoned branch":       {[]string{"1-5 0 2 0", "6-9 2 2 20", "8-12 2 3 30"}, backup.Target{}, "6 8", 2},
		"a longer abandoned branch": {[]string{"6-99 2 2 20", "8-12 2 3 30"}, backup.Target{}, "6 8", 2},
		"a gap":                     {[]string{"6-8 2 2 10", "10-12 2 2 30"}, backup.Target{}, `--at "2023-11-14 22:13:30.000 UTC"`, 0},
		"after a gap":               {[]string{"6-8 2 2 10", "10-12 2 2 30"}, second(15), "gap after entry 8, written at 2023-11-14 22:13:30.000", 0},
		"before a gap":              {[]string{"6-8 2 2 10", "10-12 2 2 30"}, second(9), "6", 0},
	} {
		t.Run(what, func(t *testing.T) {
			ctx, b := context.Background(), &buckettest.Memory{}
			if _, err := backup.Take(ctx, newIdleSource(t), b, options()); err != nil {
				t.Fatal(err)
			}
			location, err := backup.OpenWithoutBackoff(ctx, b)
			if err != nil {
				t.Fatal(err)
			}
			random := rand.New(rand.NewPCG(1, uint64(len(what))))
			random.Shuffle(len(c.log), func(i, j int) { c.log[i], c.log[j] = c.log[j], c.log[i] })
			storeLogChunks(t, location, c.log...)
			h, err := location.History(ctx, "", "")
			if err != nil {
				t.Fatal(err)
			}
			if len(h.Aside) != c.abandoned {
				t.Errorf("unexpected abandoned chunks: %+v", h.Aside)
			}
			p, err := h.Plan(ctx, c.target)
			if err != nil {
				if c.want == "" || !strings.Contains(err.Error(), c.want) {
					t.Errorf("unexpected error: %v", err)
				}
				return
			}
			for _, s := range p.Shards {
				var got []string
				for _, l := range s.Log {
					got = append(got, fmt.Sprint(l.First))
				}
				if list := strings.Join(got, " "); list != c.want {
					t.Errorf("shard %d replays the chunks that start at %s", s.State.ID, list)
				}
				index := s.State.Index
				for e, err := range p.Beyond(ctx, &s, index) {
					if index++; err != nil || e.Index != index {
						t.Fatalf("%v; got entry %d, want %d", err, e.Index, index)
					}
				}
			}
			again, err := h.Resume(p.Backup.Name, p.Goal)
			if err != nil || fmt.Sprint(again.Shards[0].Log) != fmt.Sprint(p.Shards[0].Log) {
				t.Errorf("the resumed plan differs: %v, %+v", err, again)
			}
		})
	}
}

// TestRestoreReassemblesSplitEntry checks that an entry larger than a chunk is restored intact, or that the restore fails if a
// piece is missing. The error for a damaged chunk names it and the latest restorable time.
func TestRestoreReassemblesSplitEntry(t *testing.T) {
	ctx, b := context.Background(), &buckettest.Memory{}
	if _, err := backup.Take(ctx, newIdleSource(t), b, options()); err != nil {
		t.Fatal(err)
	}
	location, err := backup.OpenWithoutBackoff(ctx, b)
	if err != nil {
		t.Fatal(err)
	}
	large := make([]byte, backup.LogChunkSize+7)
	large[backup.LogChunkSize] = 9
	header := backup.LogChunk{Cluster: strings.Repeat("c", 40), Shard: 1, Before: 2, Clock: 1_700_000_020_000}
	stored, err := location.PutLog(ctx, header, []backup.Entry{{Index: 6, Term: 2}, {Index: 7, Term: 2, Data: large}, {Index: 8, Term: 2}})
	if err != nil || len(stored) != 4 {
		t.Fatalf("%d chunks, %v", len(stored), err)
	}
	read := func(objects map[string][]byte) (entries []backup.Entry, err error) {
		location, err := backup.OpenWithoutBackoff(ctx, buckettest.Of(objects))
		if err != nil {
			t.Fatal(err)
		}
		h, err := location.History(ctx, "", "")
		if err != nil {
			t.Fatal(err)
		}
		p, err := h.Plan(ctx, backup.Target{})
		if err != nil {
			return nil, err
		}
		for e, err := range p.Entries(ctx, &p.Shards[0], 5) {
			if err != nil {
				return nil, err
			}
			entries = append(entries, e)
		}
		return entries, nil
	}
	entries, err := read(b.Objects())
	if err != nil || len(entries) != 3 || len(entries[1].Data) != len(large) || entries[1].Data[backup.LogChunkSize] != 9 {
		t.Fatalf("%d entries, %v", len(entries), err)
	}
	objects := b.Objects()
	delete(objects, stored[1].Name())
	if entries, err := read(objects); !errors.Is(err, backup.ErrIncomplete) {
		t.Errorf("without a piece: %d entries, %v", len(entries), err)
	}
	objects = b.Objects()
	objects[stored[3].Name()] = []byte("x")
	if _, err := read(objects); !errors.Is(err, backup.ErrDamaged) || !strings.Contains(err.Error(), stored[3].Name()) || !strings.Contains(err.Error(), `--at "2023-11-14 22:13:40.000 UTC"`) {
		t.Errorf("a damaged chunk: %v", err)
	}
}

func TestRestoreTimeFormatsAreParsed(t *testing.T) {
	want := time.Date(2026, 12, 18, 3, 40, 0, 0, time.UTC)
	for _, text := range []string{"2026-12-18 03:40:00", "2026-12-18 03:40", "2026-12-18T03:40:00Z", "2026-12-18T05:40:00+02:00", "2026-12-18 05:40:00.000 +02:00", backup.Moment(want.UnixMilli())} {
		if got, err := backup.ParseMoment(text); err != nil || !got.Equal(want) {
			t.Errorf("%q: %v, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "yesterday", "18.12.2026", "2026-12-18 25:00:00"} {
		if got, err := backup.ParseMoment(text); err == nil {
			t.Errorf("%q: %v", text, got)
		}
	}
}

// TestChunkSizeCountsEntryHeaders checks that PutLog can store many small entries, whose headers add to the size of a chunk.
func TestChunkSizeCountsEntryHeaders(t *testing.T) {
	location, err := backup.CreateWithoutBackoff(t.Context(), &buckettest.Memory{})
	if err != nil {
		t.Fatal(err)
	}
	data := make([]byte, 50)
	entries := make([]backup.Entry, backup.LogChunkSize/len(data))
	for i := range entries {
		entries[i] = backup.Entry{Index: uint64(i + 1), Term: 1, Data: data}
	}
	stored, err := location.PutLog(t.Context(), backup.LogChunk{Cluster: "c", Shard: 1}, entries)
	if err != nil || stored[len(stored)-1].Last != uint64(len(entries)) {
		t.Fatalf("PutLog stored %+v, want all %d entries: %v", stored, len(entries), err)
	}
}

func TestLogThatAwaitsItsUploadIsNoGap(t *testing.T) {
	p := newArchiveFixture(t)
	check := func(when string, holes int, wantErr error) {
		t.Helper()
		h, err := p.location.History(t.Context(), "", "")
		p.must(err)
		if _, err = h.Plan(t.Context(), backup.Target{}); len(h.Holes()) != holes || !errors.Is(err, wantErr) {
			t.Errorf("%s: got the gaps %+v and the error %v, want %d and %v", when, h.Holes(), err, holes, wantErr)
		}
	}
	p.step(1)
	p.takeBackup(1)
	p.write(3, 1)
	p.takeBackup(2)
	check("before the upload", 0, nil)
	p.archive(1, false)
	p.step(1)
	check("with a gap before the backup", 1, nil)
	p.write(3, 1)
	p.archive(1, false)
	p.step(1)
	check("with a gap after the backup", 2, backup.ErrIncomplete)
}
