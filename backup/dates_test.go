package backup_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/backup"
)

const year = 365 * day

// advance writes and archives n entries in each shard, and then takes a backup, all with a clock that is ahead by wrong.
func (p *archiveFixture) advance(n int, wrong time.Duration) (name string) {
	p.now = p.now.Add(wrong)
	p.write(n, 1)
	for shard := range p.logs {
		p.archive(shard, true)
	}
	name = p.takeBackup(uint64(len(p.logs[1])))
	p.now = p.now.Add(-wrong)
	return name
}

func (p *archiveFixture) plan(t backup.Target) (*backup.Plan, error) {
	h, err := p.location.Catalog(p.t.Context(), "", "")
	p.must(err)
	t.Now = p.now
	return h.Plan(p.t.Context(), t)
}

func TestBackupsAreOrderedByLogPosition(t *testing.T) {
	p := newArchiveFixture(t)
	want := []string{p.advance(5, 0), p.advance(5, year), p.advance(5, 0), p.advance(5, -year)}
	list, err := p.location.List(t.Context(), "")
	p.must(err)
	var got []string
	for _, b := range list {
		got = append(got, b.Name)
	}
	if !slices.Equal(got, want) {
		t.Errorf("got the order %q, want %q", got, want)
	}
	plan, err := p.plan(backup.Target{})
	if p.must(err); plan.Backup.Name != want[3] {
		t.Errorf("the latest state starts from %s, want %s", plan.Backup.Name, want[3])
	}
}

func TestWrongDatesDoNotExpireRecentBackups(t *testing.T) {
	for _, c := range []struct {
		name          string
		backup, prune time.Duration // by how much the clock is ahead
	}{{"one backup ahead", year, 0}, {"one backup behind", -year, 0}, {"pruning ahead", 0, year}, {"both ahead", year, year}} {
		p := newArchiveFixture(t)
		for range 3 {
			p.advance(60, 0)
		}
		p.advance(60, c.backup)
		o := backup.PruneOptions{Cluster: p.cluster(), Keep: day, MaxGap: 2 * time.Hour, Now: p.now.Add(c.prune)}
		done, err := p.location.Prune(t.Context(), o)
		if p.must(err); len(done.Backups) > 0 {
			t.Errorf("%s: %q have expired", c.name, done.Backups)
		}
		for range 26 {
			p.advance(60, 0)
		}
		o.Now = p.now
		done, err = p.location.Prune(t.Context(), o)
		if p.must(err); len(done.Backups) < 4 {
			t.Errorf("%s: a day later %q have expired, want the first four", c.name, done.Backups)
		}
	}
}

func TestRestoreToATimeDistrustsWrongDates(t *testing.T) {
	// An hour ahead is in the past when the restore runs, so only the later entries contradict it.
	for _, wrong := range []time.Duration{year, time.Hour} {
		p := newArchiveFixture(t)
		p.advance(5, 0)
		before := p.now
		p.advance(5, wrong)
		during := p.now
		p.advance(5, 0)
		after := p.now
		p.advance(120, 0)
		for _, at := range []time.Time{before, after} {
			if _, err := p.plan(backup.Target{At: at}); err != nil {
				t.Errorf("%v ahead: %v", wrong, err)
			}
		}
		if _, err := p.plan(backup.Target{At: during}); !errors.Is(err, backup.ErrNoMoment) || !strings.Contains(err.Error(), "clock was wrong") {
			t.Errorf("%v ahead: got %v, want an error about the clock", wrong, err)
		}
		h, err := p.location.History(t.Context(), "", "")
		p.must(err)
		if got := h.Spans(); len(got) != 2 || got[0].To != before.UnixMilli() || got[1].From != after.UnixMilli() {
			t.Errorf("%v ahead: got the spans %+v, want one until %d and one from %d", wrong, got, before.UnixMilli(), after.UnixMilli())
		}
	}
}

func TestRestoreToATimeRespectsRecordedClockErrors(t *testing.T) {
	p := newArchiveFixture(t)
	p.advance(5, 0)
	from := p.now
	p.advance(10, 0)
	e := &backup.ClockError{Shard: 1, First: 6, Last: 10, From: from.Add(time.Minute).UnixMilli(), To: from.Add(8 * time.Minute).UnixMilli(), Offset: -180_000}
	p.must(p.location.PutClockError(t.Context(), p.cluster(), e))
	for minutes, fails := range map[time.Duration]bool{0: false, 1: true, 7: true, 8: false} {
		if _, err := p.plan(backup.Target{At: from.Add(minutes * time.Minute)}); (err != nil) != fails {
			t.Errorf("after %d minutes: got %v, want an error: %t", minutes, err, fails)
		}
	}
}
