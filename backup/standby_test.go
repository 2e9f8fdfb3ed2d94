package backup_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/internal/test/buckettest"
)

// TestTailFollowsGrowingLog reads a log in steps as chunks arrive, and checks the errors for a gap, an incomplete log and a diverged
// log.
func TestTailFollowsGrowingLog(t *testing.T) {
	ctx := context.Background()
	for name, c := range map[string]struct {
		log  []string // as for storeLogChunks; chunks prefixed with + arrive after the first read
		to   []backup.Position
		want string // entries that are read, and the last error
	}{
		"grows":          {[]string{"1-5 0 2 0", "6-8 2 2 10", "+9-9 2 3 20", "+10-12 3 3 30"}, []backup.Position{{Index: 7, Term: 2}, {Index: 11, Term: 3}}, "4 5 6 7 | 8 9 10 11 |"},
		"overlaps":       {[]string{"1-8 0 2 0", "+7-9 2 2 10"}, []backup.Position{{Index: 7, Term: 2}, {Index: 9, Term: 2}}, "4 5 6 7 | 8 9 |"},
		"a gap":          {[]string{"1-5 0 2 0", "+7-9 2 2 10"}, []backup.Position{{Index: 5, Term: 2}, {Index: 9, Term: 2}}, "4 5 | " + backup.ErrLogHole.Error()},
		"not there yet":  {[]string{"1-5 0 2 0"}, []backup.Position{{Index: 9, Term: 2}}, backup.ErrLogShort.Error()},
		"begins earlier": {[]string{"1-2 0 2 0", "3-5 2 2 0", "+2-9 2 2 10"}, []backup.Position{{Index: 5, Term: 2}, {Index: 9, Term: 2}}, "4 5 | 6 7 8 9 |"},
		"too late":       {[]string{"5-9 2 2 0"}, []backup.Position{{Index: 9, Term: 2}}, backup.ErrLogHole.Error()},
		"lost at source": {[]string{"1-5 0 2 0", "+5-9 2 3 10"}, []backup.Position{{Index: 5, Term: 2}, {Index: 9, Term: 3}}, "4 5 | " + backup.ErrLogBranch.Error()},
	} {
		location, err := backup.CreateWithoutBackoff(ctx, &buckettest.Memory{})
		if err != nil {
			t.Fatal(err)
		}
		tail := backup.Tail{Location: location, Cluster: strings.Repeat("c", 40), Shard: 1}
		at, got := backup.Position{Index: 3, Term: 2}, ""
		for round, to := range c.to {
			for _, chunk := range c.log {
				if later := strings.HasPrefix(chunk, "+"); later == (round == 1) {
					storeLogChunks(t, location, strings.TrimPrefix(chunk, "+"))
				}
			}
			entries, err := tail.Entries(ctx, at, 0, to)
			if err == nil { // repeat the read, as after a failure to apply the entries
				entries, err = tail.Entries(ctx, at, 0, to)
			}
			if err != nil {
				got += errors.Unwrap(err).Error()
				break
			}
			for e, err := range entries {
				if err != nil {
					t.Fatal(name, err)
				}
				got += fmt.Sprint(e.Index, " ")
			}
			got, at = got+"| ", to
		}
		if strings.TrimSpace(got) != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

// TestStandbyRestorePointsAreFoundAndThinned checks the lookup of the newest restore point before a time, and that pruning keeps the
// last of each minute after a day.
func TestStandbyRestorePointsAreFoundAndThinned(t *testing.T) {
	ctx := context.Background()
	p := newArchiveFixture(t)
	begun := p.now
	for i := range 8 { // every 20 seconds
		at := begun.Add(time.Duration(i) * 20 * time.Second)
		p.must(p.location.PutComplete(ctx, p.cluster(), backup.RestorePoint{Time: at.UnixMilli(), Shards: map[uint32]backup.Position{1: {Index: uint64(i + 1), Term: 1}}}))
	}
	find := func(second int) (index uint64) {
		t.Helper()
		m, err := p.location.Complete(ctx, p.cluster(), time.Time{}, begun.Add(time.Duration(second)*time.Second))
		p.must(err)
		if m == nil {
			return 0
		}
		return m.Shards[1].Index
	}
	for second, want := range map[int]uint64{-1: 0, 0: 1, 19: 1, 20: 2, 1000: 8} {
		if got := find(second); got != want {
			t.Errorf("the restore point at second %d has entry %d, want %d", second, got, want)
		}
	}
	prune := func(later, keep time.Duration) {
		t.Helper()
		_, err := p.location.Prune(ctx, backup.PruneOptions{Cluster: p.cluster(), Now: begun.Add(later), Keep: keep})
		p.must(err)
	}
	prune(day, 7*day)
	if got := find(40); got != 3 {
		t.Errorf("within a day, the restore point at second 40 has entry %d, want 3", got)
	}
	prune(2*day, 7*day)
	for second, want := range map[int]uint64{39: 0, 99: 3, 139: 6, 1000: 8} {
		if got := find(second); got != want {
			t.Errorf("after a day, the restore point at second %d has entry %d, want %d", second, got, want)
		}
	}
}

// A restore takes the users from the last restore point before its target, so each log that is kept needs its restore points.
func TestPruneKeepsTheUsersOfEveryLog(t *testing.T) {
	ctx := t.Context()
	c := newModelCluster(t, 1)
	deleteUser := func() time.Time {
		c.now += time.Hour.Milliseconds()
		c.storePoint()
		c.changeUsers() // within the same minute
		c.storePoint()
		return time.UnixMilli(c.date())
	}
	c.takeBackup()
	unneeded := deleteUser()
	c.now += day.Milliseconds()
	c.takeBackup()
	beforeRestorePoint := deleteUser()
	c.storeRestorePoint()
	c.now += day.Milliseconds()
	c.takeBackup()
	last := deleteUser()

	for _, later := range []time.Duration{10 * day, 12 * day} { // the first run only expires a backup
		_, err := c.location.Prune(ctx, backup.PruneOptions{Cluster: c.md.ClusterID, Now: last.Add(later), Keep: day})
		c.must(err)
	}
	for at, want := range map[time.Time]bool{unneeded: false, beforeRestorePoint: true, last: true} {
		m, err := c.location.Complete(ctx, c.md.ClusterID, at, at)
		if err != nil || (m != nil) != want {
			t.Errorf("the restore point at %v is %v, %v; want it kept: %t", at, m, err, want)
		}
	}
	h, err := c.location.History(ctx, "", "")
	c.must(err)
	plan, err := h.Plan(ctx, backup.Target{})
	c.must(err)
	if users, _, err := plan.Users(ctx); err != nil || len(users) != 1 || string(users[0]) != c.users {
		t.Errorf("a restore has the users %q, %v; want %q", users, err, c.users)
	}
}
