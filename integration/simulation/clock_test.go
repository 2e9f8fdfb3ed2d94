package simulation

import (
	"bytes"
	"math/rand/v2"
	"net/http"
	"strconv"
	"testing"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/test/long"
)

// The new replica does not adopt the jump at once, so keys do not expire when it becomes the leader.
func TestShardMovesToANodeWhoseClockHasJumped(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 2, 2, "--replicas", "1")
		first, second := r.Members[0], r.Members[1]
		first.Start()
		second.Start()
		r.await("the second node has joined", func() bool {
			report, err := second.status()
			return err == nil && len(report.Nodes) == 2 && report.Settled
		})
		keys := []string{"a", "b"} // one in each shard
		for _, key := range keys {
			r.expect("OK", "SET", key, "value", "EX", "1800")
		}
		_, err := second.Command("DEBUG", "LARDER-CLOCK", strconv.FormatInt(time.Hour.Milliseconds(), 10))
		check(t, err)
		r.call(http.MethodPost, admin.NodePath(first.addr(clientPort), "/drain"), nil, nil)
		for _, key := range keys {
			r.await("the second node serves the key", func() bool {
				_, err := second.Command("GET", key)
				return err == nil
			})
			r.expect("value", "GET", key)
		}
	})
}

// wantRightClock checks that an absolute expiry time has its meaning, and that a lock lasts its duration.
func (r *region) wantRightClock() {
	r.t.Helper()
	r.expect("OK", "SET", "absolute", "v", "EXAT", strconv.FormatInt(time.Now().Add(time.Hour).Unix(), 10))
	r.wantTTL("absolute", time.Hour)
	r.wantLockLasts()
}

func (r *region) wantLockLasts() {
	r.t.Helper()
	r.mustDo("CACHE.LOCK", "lock", "owner", "12000")
	time.Sleep(11900 * time.Millisecond)
	r.expect("1", "EXISTS", "lock")
	// If leadership moves, the clock may lose the time that the new leader took to apply the entry and to tick its clock.
	time.Sleep(1500 * time.Millisecond)
	r.expect("0", "EXISTS", "lock")
}

func (r *region) wantTTL(key string, want time.Duration) {
	r.t.Helper()
	seconds, _ := strconv.Atoi(r.mustDo("TTL", key).Text)
	if got := time.Duration(seconds) * time.Second; (got - want).Abs() > 5*time.Second {
		r.t.Errorf("%s has the TTL %v, want %v", key, got, want)
	}
}

// A node that starts with a wrong clock takes its peers' time, and keeps it as their leader.
func TestWrongClockOfAMinorityIsNotImposed(t *testing.T) {
	for _, wrong := range []time.Duration{2 * time.Hour, -2 * time.Hour} {
		for index, first := range []bool{true, true, false} { // the first node's checkpoint knows no other node
			if !long.All() && (wrong < 0) != (index == 2) { // each node gets one of the errors
				continue
			}
			simulate(t, func(t *testing.T) {
				r := newRegion(t, 3, 1)
				r.start()
				r.expect("OK", "SET", "session", "v", "EX", "1800")
				expiry, n := time.Now().Add(1800*time.Second), r.Members[index]
				if n.Kill(); first { // it has no peer to ask
					r.kill()
				}
				n.setClockError(wrong)
				n.Start()
				time.Sleep(3 * time.Second)
				r.start()
				r.await("the node reports its clock", func() bool { return n.info("larder_node_clock_disagrees") == "1" })
				r.await("the node leads", func() bool {
					if leader := r.leader(); leader != n { // only n can win, because the third node's log is shorter
						third := r.Members[3-leader.index-n.index]
						third.Kill()
						r.eventuallyOn(n, "SET", "other", "v")
						leader.Kill()
						third.Start()
						time.Sleep(2 * time.Second)
						r.start()
					}
					return n.IsLeader()
				})
				r.wantTTL("session", time.Until(expiry))
				r.wantRightClock()
				n.setClockError(0)
				r.await("the report ends", func() bool { return n.info("larder_node_clock_disagrees") == "0" })
				r.wantRightClock()
			})
		}
	}
}

func readHistory(t *testing.T, location string) *backup.History {
	t.Helper()
	bucket, err := backup.At(location, rand.Uint64)
	check(t, err)
	loc, err := backup.Open(t.Context(), bucket)
	check(t, err)
	h, err := loc.History(t.Context(), "", "")
	check(t, err)
	return h
}

// A cluster whose clocks were all a year ahead recovers as soon as they are right.
func TestRecoveryAfterAStartAYearAhead(t *testing.T) {
	for _, size := range [][2]int{{1, 1}, {3, 2}} {
		simulate(t, func(t *testing.T) {
			location := t.TempDir()
			r := newRegion(t, size[0], size[1], "--backup-to", location, "--backup-log-interval", "1")
			restart := func(wrong time.Duration) {
				each(r.Members, (*Node).Stop)
				each(r.Members, func(n *Node) { n.setClockError(wrong) })
				r.start()
			}
			token := func() int64 {
				n, _ := strconv.ParseInt(r.mustDo("CACHE.LOCK", "fenced", "owner", "1").Elements[0].Text, 10, 64)
				time.Sleep(5 * time.Millisecond)
				return n
			}
			restore := func(at time.Time) error {
				_, _, err := planTrueTime(readHistory(t, location), backup.Target{At: at, Now: time.Now()})
				return err
			}
			r.start()
			r.expect("OK", "SET", "plain", "v")
			r.expect("OK", "SET", "expired", "v", "EX", "3600")
			r.takeBackup()
			restart(year)
			r.expect("OK", "SET", "session", "v", "EX", "1800")
			before, id := token(), r.mustDo("XADD", "stream", "*", "f", "v").Text
			r.takeBackup()
			restart(0)
			r.wantLockLasts()
			during := time.Now()
			if report := r.status(); len(report.ClockWarnings()) > 0 {
				t.Errorf("got the warnings %q", report.ClockWarnings())
			}
			if seconds, _ := strconv.Atoi(r.mustDo("TTL", "session").Text); seconds < 1700 || seconds > 1790 {
				t.Errorf("got the TTL %d s, want a little less than 1800", seconds)
			}
			restart(0)
			r.wantRightClock()
			r.expect("v", "GET", "plain")
			r.expect("0", "EXISTS", "expired")
			if got := token(); got <= before {
				t.Errorf("got the token %d after %d", got, before)
			}
			if got := r.mustDo("XADD", "stream", "*", "f", "v").Text; got <= id {
				t.Errorf("got the stream ID %s after %s", got, id)
			}
			check(t, awaitSameData(r.Members))
			r.takeBackup()
			check(t, restore(during))
			time.Sleep(time.Second)
			check(t, restore(time.Now()))
		})
	}
}

// A time service corrects all machines. No operator acts, and TTLs and dates stay right through crashes and migrations.
func TestClockStepIsCorrected(t *testing.T) {
	for _, c := range []struct {
		nodes int
		wrong time.Duration
	}{{1, -2 * time.Hour}, {1, 2 * time.Hour}, {3, -5 * time.Second}, {3, year}} {
		simulate(t, func(t *testing.T) {
			r := newRegion(t, c.nodes, 1, "--cluster-enabled", "yes")
			r.setClockErrors(c.wrong)
			r.start()
			r.expect("OK", "SET", "session", "v", "EX", "1800")
			r.mustDo("CACHE.LOCK", "held", "owner", "4000")
			expiry := time.Now().Add(1800 * time.Second)
			date := strconv.FormatInt(expiry.UnixMilli(), 10)
			r.setClockErrors(0)
			if c.nodes == 1 { // it asks no peer, so its next write is already right
				r.expect("OK", "SET", "dated", "v", "PXAT", date)
			}
			time.Sleep(3500 * time.Millisecond)
			r.expect("1", "EXISTS", "held")
			r.mustDo("SET", "dated", "v", "PXAT", date, "NX")
			time.Sleep(600 * time.Millisecond)
			r.expect("0", "EXISTS", "held")
			verify := func() {
				t.Helper()
				r.wantTTL("session", time.Until(expiry))
				r.wantTTL("dated", time.Until(expiry))
				r.expect(date, "PEXPIRETIME", "dated")
			}
			verify()
			r.kill()
			time.Sleep(time.Minute)
			r.start()
			verify()
			r.call(http.MethodPost, "/v1/shards", metadata.AddShards{Count: 1}, nil)
			r.awaitReshard(2)
			for _, shards := range [][2]uint32{{1, 2}, {2, 1}} {
				r.migrate(shards[0], shards[1], metadata.Range{From: 1, To: 16383})
				verify()
			}
			check(t, awaitSameData(r.Members))
		})
	}
}

// The source's clock is corrected for good, and later is wrong for a while. Every time can be restored, and a standby follows.
func TestRestoresAndStandbysFollowClockSteps(t *testing.T) {
	for _, wrong := range []time.Duration{-time.Hour, 15 * time.Second} {
		simulate(t, func(t *testing.T) {
			location := t.TempDir()
			source := newRegion(t, 1, 1, "--backup-to", location, "--backup-log-interval", "1")
			source.setClockErrors(wrong)
			source.start()
			source.awaitBackup(time.Time{})
			source.expect("OK", "SET", "session", "v", "EX", "1800")
			expiry := time.Now().Add(1800 * time.Second)
			standby := newRegion(t, 1, 1, "--follow-from", location)
			standby.start()
			var times []time.Time
			for i, clockError := range []time.Duration{0, wrong, 0, -year, 0} {
				source.setClockErrors(clockError)
				source.expect("OK", "SET", "phase", strconv.Itoa(i))
				time.Sleep(2 * time.Second)
				times = append(times, time.Now())
				time.Sleep(2 * time.Second)
				source.expect("OK", "SET", "phase", "between")
			}
			time.Sleep(5 * time.Second)
			standby.catchUp()
			source.kill()
			standby.promote(false)
			standby.expect("between", "GET", "phase")
			standby.wantTTL("session", time.Until(expiry))
			for i, at := range times {
				_, restoreAt, err := planTrueTime(readHistory(t, location), backup.Target{At: at})
				check(t, err)
				restored := newRegion(t, 1, 1, "--restore-from", location, "--restore-at", restoreAt)
				restored.start()
				restored.expect(strconv.Itoa(i), "GET", "phase")
				// The step back for good is in doubt, so the restore may extend the TTL by it.
				seconds, _ := strconv.Atoi(restored.mustDo("TTL", "session").Text)
				if extra := time.Duration(seconds)*time.Second - time.Until(expiry); extra < -5*time.Second || extra > max(wrong, 0)+5*time.Second {
					t.Errorf("after a restore to phase %d, the TTL is off by %v", i, extra)
				}
				restored.kill()
			}
		})
	}
}

// The source's clock steps for good, twice. The standby follows, and its promotion includes the writes after the second step.
func TestStandbyFollowsALastingClockStep(t *testing.T) {
	for _, step := range []time.Duration{-2 * time.Hour, 2 * time.Hour} {
		simulate(t, func(t *testing.T) {
			location := t.TempDir()
			source := newRegion(t, 1, 2, "--backup-to", location, "--backup-log-interval", "1")
			source.start()
			source.awaitBackup(time.Time{})
			standby := newRegion(t, 1, 2, "--follow-from", location)
			standby.start()
			standby.catchUp()
			write := func(value string) {
				source.expect("OK", "SET", "a", value)
				source.expect("OK", "SET", "b", value)
				time.Sleep(4 * time.Second)
			}
			source.setClockErrors(step)
			write("after the step")
			standby.await("the standby follows the step", func() bool {
				reply, err := standby.do("GET", "b")
				return err == nil && reply.Text == "after the step"
			})
			source.setClockErrors(step - time.Hour)
			write("last")
			source.kill()
			standby.promote(false)
			standby.expect("last", "GET", "a")
			standby.expect("last", "GET", "b")
		})
	}
}

// A named restore point is confirmed only once it can be restored, with the users of its time.
func TestRestorePointWaitsForItsLog(t *testing.T) {
	simulate(t, func(t *testing.T) {
		location := t.TempDir()
		source := newRegion(t, 1, 1, "--backup-to", location, "--backup-log-interval", "600", "--backup-bandwidth", "64kb")
		source.start()
		source.awaitBackup(time.Time{})
		noise := make([]byte, 300<<10)
		_, _ = rand.NewChaCha8([32]byte{}).Read(noise) // cannot fail
		source.expect("OK", "SET", "page", string(noise))
		source.expect("OK", "ACL", "SETUSER", "latest", "on")
		source.call(http.MethodPost, "/v1/marks", admin.MakeRestorePoint{Name: "deploy"}, nil)
		source.kill()
		plan, err := readHistory(t, location).Plan(t.Context(), backup.Target{RestorePoint: "deploy"})
		check(t, err)
		users, _, err := plan.Users(t.Context())
		if err != nil || !bytes.Contains(bytes.Join(users, nil), []byte("latest")) {
			t.Errorf("got the users %q, %v; want the one that was added last", users, err)
		}
	})
}
