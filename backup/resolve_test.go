package backup_test

import (
	"errors"
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/larder-db/larder/backup"
)

// live writes to all shards and stores a restore point every minute.
func (c *modelCluster) live(minutes int) {
	for range minutes {
		c.now = c.now/time.Minute.Milliseconds()*time.Minute.Milliseconds() + 50_000
		for _, id := range c.liveShards() {
			c.write(id)
		}
		c.storePoint()
		c.now = c.now/time.Minute.Milliseconds()*time.Minute.Milliseconds() + time.Minute.Milliseconds()
		c.states = append(c.states, c.state(c.pointUsers))
	}
}

// TestMeaningsOfDates steps the clock after 10 and 20 of 30 minutes, and adds a shard in between.
func TestMeaningsOfDates(t *testing.T) {
	const end = 30
	for _, test := range []struct {
		name          string
		first, second time.Duration // the steps in minutes
		date          int64         // in minutes since the start
		now           int64         // likewise; 0 for none
		want          []int         // the true minutes that the date may mean
		isClear       bool
	}{
		{"before a step back", -5, 0, 3, 0, []int{3}, true},
		{"repeated", -5, 0, 7, 0, []int{7, 12}, false},
		{"after a step back", -5, 0, 13, 0, []int{18}, true},
		{"repeated after the end of the log", -120, 0, 7, 31, []int{7, end}, false},
		{"not repeated yet by the caller's clock", -120, 0, 7, -89, []int{7}, true},
		{"repeated before the first backup", -120, 0, -105, 0, []int{15}, true},
		{"only before the first backup", -120, 0, -5, 0, []int{end}, false},
		{"by a clock that has not stepped", -120, 0, 15, 0, []int{15, end}, false},
		{"skipped", 120, 0, 15, 0, []int{10, 15}, false},
		{"after a step forward", 120, 0, 135, 31, []int{15}, true},
		{"during a step that was undone", -120, 120, 15, 0, []int{15}, true},
		{"shown by a step that was undone", -7, 7, 5, 0, []int{5, 12}, false},
		{"after a step that was undone", 120, -120, 25, 0, []int{25}, true},
		{"after the end", 120, -120, 40, 0, []int{end}, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := newModelCluster(t, 1)
			start := time.UnixMilli(c.now).Truncate(time.Minute)
			c.live(10)
			c.step(test.first * time.Minute)
			c.spread()
			c.live(10)
			if test.second != 0 {
				c.step(test.second * time.Minute)
			}
			c.live(10)
			target := backup.Target{At: start.Add(time.Duration(test.date) * time.Minute)}
			if test.now != 0 {
				target.Now = start.Add(time.Duration(test.now) * time.Minute)
			}
			_, _, err := c.restore(target)
			if ambiguous, is := errors.AsType[*backup.AmbiguousError](err); is == test.isClear || is && len(ambiguous.Choices) != len(test.want) {
				t.Fatalf("got %v, want the minutes %v", err, test.want)
			}
			for i, minute := range test.want {
				target.Choice = i + 1
				if got, _, err := c.restore(target); err != nil || !got.equals(c.states[minute-1]) {
					t.Errorf("%s: got %+v, %v; want %+v", target, got, err, c.states[minute-1])
				}
			}
		})
	}
}

// TestRestoreDoubtsAStepBack checks the offsets with which shards are restored, including one that has never been corrected.
func TestRestoreDoubtsAStepBack(t *testing.T) {
	c := newModelCluster(t, 1)
	c.step(3 * time.Hour)
	c.live(2)
	c.step(-2 * time.Hour)
	c.spread()
	c.live(2)
	const hour = 3_600_000
	for since, want := range map[time.Duration]map[uint32]int64{time.Hour: nil, 2*time.Hour + time.Minute: {1: 3 * hour, 2: 2 * hour}} {
		_, p, err := c.restore(backup.Target{KeepTTL: true, Now: time.UnixMilli(c.date()).Add(since)})
		c.must(err)
		later := (time.Duration(p.Goal.Later) * time.Millisecond).Truncate(time.Minute)
		if !maps.Equal(p.Goal.Offsets, want) || later != since%(2*time.Hour) {
			t.Errorf("%v later: got the offsets %v and a postponement of %v, want %v and %v", since, p.Goal.Offsets, later, want, since%(2*time.Hour))
		}
	}
}

// TestShardsMeasureAStepDifferently sets the clock back while the cluster is down. Each shard continues from its own last entry.
func TestShardsMeasureAStepDifferently(t *testing.T) {
	c := newModelCluster(t, 1)
	c.spread()
	c.live(3)
	c.write(1)
	c.now += 8000
	c.write(2)
	c.clockError = -time.Hour.Milliseconds()
	c.shards[1].clockError = -8000 // its steady time is that of its last entry
	c.appendEntry(1, c.clockError+8000, nil)
	c.appendEntry(2, c.clockError, nil)
	c.live(3)
	for _, want := range c.states[3:5] {
		if c.check(backup.Target{At: time.UnixMilli(want.date)}, want) {
			t.Errorf("the time %s was refused", backup.Moment(want.date))
		}
	}
}

// TestToolsFollowAStepBack checks the spans, the search of the log, the diff and pruning after dates have repeated.
func TestToolsFollowAStepBack(t *testing.T) {
	ctx, c := t.Context(), newModelCluster(t, 1)
	start := time.UnixMilli(c.now).Truncate(time.Minute)
	c.live(10)
	c.step(-8 * time.Minute)
	c.changeUsers()
	c.live(3)
	h, err := c.location.History(ctx, "", "")
	c.must(err)
	var spans []string
	for _, s := range h.Spans() {
		spans = append(spans, fmt.Sprint((s.From-start.UnixMilli())/1000, (s.To-start.UnixMilli())/1000, s.Newest))
	}
	if got, want := fmt.Sprint(spans), "[0 600 false 120 290 true]"; got != want {
		t.Errorf("got the spans %s in seconds, want %s", got, want)
	}

	var last uint64
	for e, err := range h.Log(ctx, start.Add(4*time.Minute).UnixMilli(), start.Add(5*time.Minute).UnixMilli()) {
		c.must(err)
		last = e.Index
	}
	if want := uint64(len(c.shards[1].log)); last != want {
		t.Errorf("a search of the fifth minute ends at entry %d, want %d", last, want)
	}

	d, err := h.Diff(ctx, start.Add(10*time.Minute-time.Second), nil)
	if err != nil || len(d.Changes) != 1 {
		t.Errorf("the diff from just before the step is %+v, %v; want one key", d, err)
	}

	c.must(c.location.PruneComplete(ctx, c.md.ClusterID, start.Add(2*day), time.Time{}))
	for _, want := range c.states {
		c.check(backup.Target{At: time.UnixMilli(want.date)}, want)
	}
}

// TestPruneKeepsWhatAWrongClockHasDated takes daily backups, of which some are dated a year early.
func TestPruneKeepsWhatAWrongClockHasDated(t *testing.T) {
	c := newModelCluster(t, 1)
	for i := range 10 {
		c.now += day.Milliseconds()
		switch i {
		case 2:
			c.step(-year)
		case 8:
			c.step(year)
		}
		c.takeBackup()
		c.changeUsers()
		c.live(2)
		if i == 7 {
			c.storeRestorePoint()
		}
	}
	done, err := c.location.Prune(t.Context(), backup.PruneOptions{Cluster: c.md.ClusterID, Keep: 5 * day, Now: time.UnixMilli(c.now), RestorePoints: true})
	if err != nil || len(done.Backups) != 5 || len(done.RestorePoints) != 0 {
		t.Errorf("pruned %+v, %v; want 5 backups and no restore point", done, err)
	}
	for _, want := range c.states[2*4:] {
		c.check(backup.Target{At: time.UnixMilli(want.time)}, want)
	}
}

// TestResumeOfAGoalWithTimes resumes a restore that release 0.9.0 has begun, whose goal has dates instead of positions.
func TestResumeOfAGoalWithTimes(t *testing.T) {
	c := newModelCluster(t, 1)
	c.changeUsers()
	c.live(2)
	want := c.states[1]
	c.changeUsers()
	c.live(2)
	h, err := c.location.History(t.Context(), "", "")
	c.must(err)
	p, err := h.Resume(h.Backups[0].Name, backup.Goal{Cuts: map[uint32]backup.Cut{1: {Until: want.date}}, UsersAt: want.date})
	c.must(err)
	var last uint64
	for e, err := range p.Entries(t.Context(), &p.Shards[0], 0) {
		c.must(err)
		last = e.Index
	}
	users, _, err := p.Users(t.Context())
	if got := c.shards[1].lastWrite[last-1]; err != nil || got != want.writes[1] || len(users) != 1 || string(users[0]) != want.users {
		t.Errorf("got the last write %d and the users %q, %v; want %+v", got, users, err, want)
	}
}

func TestRestorePointDuringABackupKeepsItsUsers(t *testing.T) {
	c := newModelCluster(t, 1)
	c.live(2)
	running := c.beginBackup()
	c.storeRestorePoint()
	c.live(1)
	c.changeUsers()
	c.endBackup(running)
	for name, want := range c.restorePoints {
		c.check(backup.Target{RestorePoint: name}, want)
	}
}

// The snapshot of an idle shard is dated long before its backup, so the dates exclude no restore point.
func TestPlanDoesNotReadTheRestorePointsBeforeItsBackup(t *testing.T) {
	c := newModelCluster(t, 1)
	c.spread()
	longAgo := c.date()
	c.live(100)
	m := c.beginBackup()
	m.Shards[0].Clock = longAgo
	c.endBackup(m)

	bucket := &countingBucket{Bucket: c.bucket}
	location, err := backup.OpenWithoutBackoff(t.Context(), bucket)
	c.must(err)
	c.location = location
	c.check(backup.Target{}, c.state(c.users))
	if reads := bucket.reads.Load(); reads > 20 {
		t.Errorf("the plan has read %d objects", reads)
	}
}

// Restore points are created at aligned ticks, so a step back by whole seconds repeats their times to the millisecond.
func TestRestorePointsWithRepeatedTimes(t *testing.T) {
	c := newModelCluster(t, 1)
	for range 3 {
		c.step(-2 * time.Minute)
		for range 2 {
			c.now = c.now/time.Minute.Milliseconds()*time.Minute.Milliseconds() + time.Minute.Milliseconds()
			c.changeUsers()
			c.storePoint()
			c.now += 10_000
			c.states = append(c.states, c.state(c.users))
		}
	}
	for _, want := range c.states {
		c.check(backup.Target{At: time.UnixMilli(want.date)}, want)
	}
}
