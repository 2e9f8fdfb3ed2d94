package simulation

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
)

// newSource starts a cluster that archives its log in a new directory, and waits for its first backup.
func newSource(t *testing.T, count, shards int, directives ...string) (r *region, location string) {
	t.Helper()
	location = t.TempDir()
	r = newRegion(t, count, shards, append([]string{"--backup-to", location, "--backup-log-interval", "1"}, directives...)...)
	r.start()
	r.awaitBackup(time.Time{})
	return r, location
}

func TestRestoreToJustBeforeAStop(t *testing.T) {
	simulate(t, func(t *testing.T) {
		source, location := newSource(t, 1, 1, "--backup-log-interval", "600")
		source.expect("OK", "SET", "last", "write")
		time.Sleep(10 * time.Second)
		at := backup.Moment(time.Now().UnixMilli())
		time.Sleep(time.Second)
		source.Members[0].Stop()
		restored := newRegion(t, 1, 1, "--restore-from", location, "--restore-at", at)
		restored.start()
		restored.expect("write", "GET", "last")
	})
}

// awaitBackup waits for a backup that started at or after a time.
func (r *region) awaitBackup(since time.Time) {
	r.t.Helper()
	r.await("a backup", func() bool {
		b := r.status().Backups
		return b != nil && b.LastOK > 0 && b.LastOK >= since.UnixMilli()
	})
}

func (r *region) standbyTime() int64 { return standbyTime(new(r.status())) }

// catchUp waits until a standby has all writes that its source has now.
func (r *region) catchUp() {
	r.t.Helper()
	now := time.Now().UnixMilli()
	r.await("the standby catches up", func() bool { return r.standbyTime() > now })
}

func (r *region) promote(force bool) (p metadata.Promotion) {
	r.t.Helper()
	r.call(http.MethodPost, "/v1/promote", admin.PromoteRequest{Force: force, KeepSource: true}, &p)
	return p
}

// diff returns the result of larder backup diff: the last command by key, and the gaps.
func diff(t *testing.T, dir string, after int64) (changes map[string]string, gaps []backup.Gap) {
	t.Helper()
	bucket, err := backup.At(dir, func() uint64 { return 0 })
	check(t, err)
	location, err := backup.Open(t.Context(), bucket)
	check(t, err)
	h, err := location.History(t.Context(), "", "")
	check(t, err)
	d, err := h.Diff(t.Context(), time.UnixMilli(after), nil)
	check(t, err)
	changes = map[string]string{}
	for _, c := range d.Changes {
		changes[map[backup.Scope]string{backup.OneKey: c.Key, backup.AllKeys: "all keys", backup.Functions: "functions"}[c.Scope]] = c.Command
	}
	return changes, d.Gaps
}

// loadWrite is a write of startWriters. Each has its own key.
type loadWrite struct {
	key            string
	sent, answered int64 // Unix milliseconds; answered is 0 if the outcome is unknown
}

// startWriters writes until stop is called, with commands that are logged under different names.
func (r *region) startWriters() (stop func() []loadWrite) {
	var writers sync.WaitGroup
	done := make(chan struct{})
	lists := make([][]loadWrite, 3)
	for i := range lists {
		writers.Go(func() {
			c := r.client()
			defer c.close()
			for n := 0; ; n++ {
				select {
				case <-done:
					return
				case <-time.After(40 * time.Millisecond):
				}
				w := loadWrite{key: fmt.Sprintf("w:%d:%d", n, i), sent: time.Now().UnixMilli()}
				commands := [][]string{{"SET", w.key, "1"}, {"EVAL", "return redis.call('incr', KEYS[1])", "1", w.key}, {"SET", w.key, "1", "IFNE", "2"}}
				if _, err := c.do(commands[i]...); err == nil {
					w.answered = time.Now().UnixMilli()
				}
				lists[i] = append(lists[i], w)
			}
		})
	}
	stop = sync.OnceValue(func() []loadWrite {
		close(done)
		writers.Wait()
		return slices.Concat(lists...)
	})
	r.t.Cleanup(func() { stop() })
	return stop
}

// TestRegionIsLost follows docs/standby.md. All nodes of a cluster are killed under load, and its standby is promoted. It
// lacks exactly the writes after the time that the promotion reports. The old cluster returns, the diff lists exactly the
// keys that only it has, and it becomes the standby of the new one.
func TestRegionIsLost(t *testing.T) {
	simulate(t, func(t *testing.T) {
		old, oldLocation := newSource(t, 3, 2)
		stop := old.startWriters()
		newLocation := t.TempDir()
		standby := newRegion(t, 3, 2, "--follow-from", oldLocation, "--backup-to", newLocation, "--backup-log-interval", "1")
		standby.start()
		standby.catchUp()
		last := old.awaitRestorePoint(oldLocation)
		time.Sleep(400 * time.Millisecond) // so that writes are lost
		old.kill()
		writes := stop()

		start := time.Now()
		p := standby.promote(false)
		if p.Force || p.Moment < last {
			t.Fatalf("the promotion is %+v, and the source has stored a restore point at %d", p, last)
		}
		kept, lost := standby.keys(), 0
		for _, w := range writes {
			if !kept[w.key] && w.answered != 0 {
				lost++
			}
			if !kept[w.key] && w.answered != 0 && w.answered < p.Moment || kept[w.key] && w.sent > p.Moment {
				t.Errorf("write %+v, promotion at %d: exists = %t; want every write acknowledged before that time, and none sent after it", w, p.Moment, kept[w.key])
			}
		}
		if lost == 0 || len(kept) == 0 {
			t.Fatalf("%d writes are kept and %d are lost: the test needs both", len(kept), lost)
		}
		standby.expect("OK", "SET", "after", "1")

		old.start()
		old.awaitRestorePoint(oldLocation) // the rest of its log is stored
		only := old.keys()
		maps.DeleteFunc(only, func(key string, _ bool) bool { return kept[key] })
		changes, gaps := diff(t, oldLocation, p.Moment)
		if got, want := slices.Sorted(maps.Keys(changes)), slices.Sorted(maps.Keys(only)); !slices.Equal(got, want) || len(want) < lost || len(gaps) > 0 {
			t.Errorf("%d writes are lost. The diff has the gaps %v and lists\n%v\nOnly the old cluster has\n%v", lost, gaps, got, want)
		}

		standby.awaitBackup(start)
		old.wipe("--follow-from", newLocation)
		old.start()
		standby.expect("OK", "SET", "later", "1")
		old.catchUp()
		if got, want := old.keys(), standby.keys(); !maps.Equal(got, want) || !got["after"] || !got["later"] {
			t.Errorf("the old cluster has %d keys, and the one that it follows %d", len(got), len(want))
		}
		old.expectError("READONLY", "SET", "later", "2")
	})
}

// awaitRestorePoint waits until the cluster has stored a complete restore point that is later than now, and returns its
// time.
func (r *region) awaitRestorePoint(dir string) (unixMilli int64) {
	r.t.Helper()
	bucket, err := backup.At(dir, func() uint64 { return 0 })
	check(r.t, err)
	location, err := backup.Open(r.t.Context(), bucket)
	check(r.t, err)
	id, now := r.status().ClusterID, time.Now()
	r.await("a complete restore point", func() bool {
		m, err := location.Complete(r.t.Context(), id, now, time.Now())
		if check(r.t, err); m != nil {
			unixMilli = m.Time
		}
		return m != nil
	})
	return unixMilli
}

// awaitRestorePointWithin is awaitRestorePoint with a limit in simulated time.
func (r *region) awaitRestorePointWithin(dir string, limit time.Duration) {
	r.t.Helper()
	start := time.Now()
	r.awaitRestorePoint(dir)
	if took := time.Since(start); took > limit {
		r.t.Fatalf("the next restore point is stored after %v", took)
	}
}

// A restore point that cannot be stored, as when two leaders choose the same name, delays standbys only by seconds.
func TestRestorePointsResumeAfterAFailure(t *testing.T) {
	simulate(t, func(t *testing.T) {
		source, location := newSource(t, 1, 1)
		source.awaitRestorePoint(location)
		dirs, err := filepath.Glob(filepath.Join(location, "*", "standby"))
		if err != nil || len(dirs) != 1 {
			t.Fatal(dirs, err)
		}
		points, aside := dirs[0], filepath.Join(t.TempDir(), "standby")
		check(t, errors.Join(os.Rename(points, aside), os.WriteFile(points, nil, 0o644)))
		source.await("a restore point fails", func() bool {
			return strings.Contains(source.Members[0].output.String(), "cannot store a complete restore point")
		})
		check(t, errors.Join(os.Remove(points), os.Rename(aside, points)))
		source.awaitRestorePointWithin(location, 5*time.Second)
	})
}

// A node that does not reply to a status request delays standbys only by seconds.
func TestRestorePointsResumeWithAnUnresponsiveNode(t *testing.T) {
	simulate(t, func(t *testing.T) {
		source, location := newSource(t, 3, 1)
		for i := range 4 { // at several phases of a round
			source.awaitRestorePoint(location)
			time.Sleep(time.Duration(i) * 250 * time.Millisecond)
			undo := source.setLinks(LinkState{Delay: time.Minute}, source.links(2, []int{0, 1}, true, false)...)
			time.Sleep(1500 * time.Millisecond)
			undo() // messages in flight keep their delay
			source.awaitRestorePointWithin(location, 30*time.Second)
		}
	})
}

// A standby gets the results of random commands, functions, and TTLs that the source extends while the standby is
// delayed. A promotion within follow-delay undoes a FLUSHALL.
func TestStandbyHasTheStateOfItsSource(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const delay = 6 * time.Second
		source, location := newSource(t, 1, 1)
		source.expect("9", "SADD", "set", "1", "2", "3", "4", "5", "6", "7", "8", "9")
		source.mustDo("SPOP", "set", "4")
		source.expect("l", "FUNCTION", "LOAD", "#!lua name=l\nredis.register_function{function_name='f', callback=function() return 7 end, flags={'no-writes'}}")
		source.expect("OK", "SET", "extended", "1", "PX", "3000")
		source.expect("OK", "SET", "short", "1", "PX", "100")
		time.Sleep(2 * time.Second)
		source.expect("1", "PERSIST", "extended")
		start := time.Now()
		source.call(http.MethodPost, "/v1/backups", nil, nil)
		source.awaitBackup(start)

		standby := newRegion(t, 1, 1, "--follow-from", location, "--follow-delay", strconv.Itoa(int(delay.Seconds())))
		standby.start()
		standby.expect("0", "DBSIZE") // the newest backup is too young
		standby.catchUp()
		if age := time.Since(time.UnixMilli(standby.standbyTime())); age < delay || standby.info("standby_late_seconds") > "3" {
			t.Errorf("the standby is %v behind, and %s s late", age, standby.info("standby_late_seconds"))
		}
		standby.expect(source.mustDo("DEBUG", "DIGEST").Text, "DEBUG", "DIGEST")
		standby.expect("1", "GET", "extended") // its first deadline had passed here when PERSIST arrived
		standby.expect("7", "FCALL_RO", "f", "0")
		for _, refused := range []string{"SET a 2", "FLUSHALL", "IMPORT.SET larder:import{3560} x", "FUNCTION FLUSH", "EVAL return(redis.call('del',KEYS[1])) 1 set", "BLPOP list 0"} {
			standby.expectError("READONLY", strings.Fields(refused)...)
		}
		standby.expect("OK", "ACL", "SETUSER", "reader", "on", "nopass")

		source.expect("OK", "FUNCTION", "FLUSH")
		source.expect("OK", "FLUSHALL")
		source.awaitRestorePoint(location)
		p := standby.promote(false)
		standby.expect("5", "SCARD", "set")
		if changes, _ := diff(t, location, p.Moment); !maps.Equal(changes, map[string]string{"all keys": "FLUSHALL", "functions": "FUNCTION FLUSH"}) {
			t.Errorf("the diff has %v", changes)
		}
		if again := standby.promote(false); again != p {
			t.Errorf("the second promotion is %+v, the first one %+v", again, p)
		}
		standby.expect("OK", "SET", "short", "1", "PX", "1")
		standby.await("keys expire again", func() bool { return standby.mustDo("DBSIZE").Text == "2" })
	})
}

// migrate migrates slots, and waits for the end of the migration.
func (r *region) migrate(from, to uint32, slots ...metadata.Range) {
	r.t.Helper()
	r.call(http.MethodPost, "/v1/migrations", metadata.MigrateSlots{From: from, To: to, Slots: slots}, nil)
	r.await("the migration ends", func() bool { return len(r.status().Migrations) == 0 })
}

// slotMap returns the slots of each shard as text.
func (r *region) slotMap() string {
	var text strings.Builder
	for _, g := range r.status().Groups {
		fmt.Fprintln(&text, g.Group, g.Slots)
	}
	return text.String()
}

// The source adds a shard and migrates slots to it. While the standby is down, it also empties a shard and removes it.
func TestStandbyFollowsShards(t *testing.T) {
	long.Test(t, "simulates several migrations")
	simulate(t, func(t *testing.T) {
		source, location := newSource(t, 1, 2)
		standby := newRegion(t, 1, 2, "--follow-from", location)
		standby.start()
		same := func() {
			t.Helper()
			standby.catchUp()
			standby.await("the slot map is the source's", func() bool { return standby.slotMap() == source.slotMap() })
			if got, want := standby.keys(), source.keys(); !maps.Equal(got, want) {
				t.Fatalf("the standby has %v, the source %v", got, want)
			}
			standby.expect("1", "GET", "a")
			standby.expect("1", "GET", "b")
		}
		source.expect("OK", "SET", "a", "1") // in shard 2
		source.expect("OK", "SET", "b", "1") // in shard 1
		source.call(http.MethodPost, "/v1/shards", metadata.AddShards{Count: 1}, nil)
		source.await("the new shard is bootstrapped", func() bool { return source.status().Settled })
		for _, slot := range []uint16{keyspace.Slot([]byte("b")), keyspace.FollowSlot()} { // the second holds a shard's position in the source's log
			source.migrate(1+uint32(slot/(keyspace.SlotCount/2)), 3, metadata.Range{From: slot, To: slot})
		}
		same()

		standby.kill()
		source.migrate(2, 3, source.status().Groups[2].Slots...)
		source.call(http.MethodDelete, "/v1/shards/2", nil, nil)
		source.awaitRestorePoint(location)
		standby.start()
		same()

		p := standby.promote(false)
		standby.expect("OK", "SET", "a", "2")
		source.expect("OK", "SET", "b", "2") // in a shard that no backup has
		source.awaitRestorePoint(location)
		if changes, gaps := diff(t, location, p.Moment); !maps.Equal(changes, map[string]string{"b": "SET"}) || len(gaps) > 0 {
			t.Errorf("the diff has %v, and the gaps %v", changes, gaps)
		}
	})
}

// logChunks returns the paths of a shard's archived log chunks, oldest first.
func logChunks(t *testing.T, location string, shard int) []string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(location, "*", "log", fmt.Sprint("shard-", shard), "0*"))
	if check(t, err); len(names) == 0 {
		t.Fatalf("shard %d has no log", shard)
	}
	return names
}

// If the log of one shard cannot be followed, the other shard must not advance alone. With a gap in the log, no shard
// advances, and the promotion is exact. With a damaged chunk, the shards are one restore point apart, and a forced
// promotion reports the earlier one.
func TestStandbyShardsStayAtOnePointInTime(t *testing.T) {
	long.Test(t, "simulates two clusters for each fault")
	for fault, forced := range map[string]bool{"gap": false, "damage": true} {
		t.Run(fault, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				source, location := newSource(t, 1, 2)
				standby := newRegion(t, 1, 2, "--follow-from", location)
				standby.start()
				both := func(value string) {
					source.expect("OK", "SET", "a", value) // in shard 2
					source.expect("OK", "SET", "b", value) // in shard 1
				}
				both("1")
				standby.catchUp()
				standby.kill()
				before := time.Now().UnixMilli()
				both("2")
				source.awaitRestorePoint(location)
				names := logChunks(t, location, 2)
				both("3")
				source.awaitRestorePoint(location)
				victim := names[len(names)-1]
				contents, err := os.ReadFile(victim)
				check(t, err)
				if forced {
					check(t, os.WriteFile(victim, make([]byte, len(contents)), 0o600))
				} else {
					check(t, os.Remove(victim))
				}
				standby.start()
				standby.await("INFO has the reason", func() bool { return strings.Contains(standby.info("standby_last_error"), "shard") })
				both("4")
				source.awaitRestorePoint(location)
				time.Sleep(3 * standbyPollInterval)
				standby.expect("1", "GET", "a")
				standby.expect(map[bool]string{false: "1", true: "3"}[forced], "GET", "b")

				p := standby.promote(forced)
				if p.Force != forced || p.Moment > before {
					t.Errorf("the promotion is %+v, and shard 2 has nothing after %d", p, before)
				}
				if !forced {
					if _, gaps := diff(t, location, p.Moment); len(gaps) != 1 || gaps[0].Shard != 2 {
						t.Errorf("the diff has the gaps %v", gaps)
					}
				}
				standby.expect("OK", "SET", "a", "5")
				standby.expect("OK", "SET", "b", "5")
			})
		})
	}
}

// standbyPollInterval is how often a standby polls for a restore point.
const standbyPollInterval = time.Second

// A restored cluster is a new cluster. The standby of the old one reports that it gets no restore points, and a new
// standby follows the restored one once follow-from names it.
func TestStandbyOfRestoredSource(t *testing.T) {
	long.Test(t, "simulates five minutes")
	simulate(t, func(t *testing.T) {
		source, location := newSource(t, 1, 2)
		standby := newRegion(t, 1, 2, "--follow-from", location)
		standby.start()
		source.expect("OK", "SET", "a", "1")
		standby.catchUp()
		source.wipe("--restore-from", location+"#"+source.status().ClusterID, "--backup-to", location, "--backup-log-interval", "1")
		source.start()
		source.awaitBackup(time.Time{})
		source.expect("OK", "SET", "b", "1")
		id := source.status().ClusterID

		time.Sleep(5 * time.Minute)
		standby.await("INFO has the reason", func() bool { return strings.Contains(standby.info("standby_last_error"), "restored as a new cluster") })
		standby.expect("0", "EXISTS", "b")
		standby.wipe("--follow-from", location)
		n := standby.Members[0]
		_, err := (&process{node: n, host: standby.Net.Host(n.ip), disk: n.disk}).start(t.Context())
		if !errors.Is(err, backup.ErrClusters) || !strings.Contains(err.Error(), "follow-from LOCATION#ID") {
			t.Fatalf("a location with two clusters: %v", err)
		}
		standby.wipe("--follow-from", location+"#"+id[:8])
		standby.start()
		standby.catchUp()
		standby.expect("1", "GET", "a")
		standby.expect("1", "GET", "b")
	})
}

// TestStandbyOfNode has a cluster follow a node directly, without a bucket. While the source is idle, no node of the standby counts as late.
func TestStandbyOfNode(t *testing.T) {
	long.Test(t, "simulates half a minute")
	t.Setenv("LARDER_ADMIN_TOKEN", secret)
	simulate(t, func(t *testing.T) {
		source := newRegion(t, 1, 1)
		source.start()
		source.expect("OK", "SET", "before", "1")
		standby := newRegion(t, 2, 1, "--follow-from", "larder://"+source.Members[0].addr(adminPort), "--follow-delay", "2")
		standby.Net, standby.clients = source.Net, source.clients
		for i, n := range standby.Members {
			n.ip = fmt.Sprint("127.2.0.", i+1)
		}
		standby.start()
		standby.expect("1", "GET", "before")
		source.expect("5", "SADD", "set", "1", "2", "3", "4", "5")
		source.mustDo("SPOP", "set", "2")
		time.Sleep(standbyPollInterval)
		standby.expect("0", "EXISTS", "set")
		standby.catchUp()
		standby.expect(source.mustDo("DEBUG", "DIGEST").Text, "DEBUG", "DIGEST")
		standby.expectError("READONLY", "SET", "before", "2")
		time.Sleep(15 * time.Second)
		for _, n := range standby.Members {
			if late, err := strconv.Atoi(n.info("standby_late_seconds")); err != nil || late > 12 {
				t.Errorf("%s is %d s late: %v", n.name(), late, err)
			}
		}
		source.kill()
		standby.await("INFO has the reason", func() bool { return standby.info("standby_last_error") != "" })
		standby.promote(false)
		standby.expect("OK", "SET", "after", "1")
	})
}
