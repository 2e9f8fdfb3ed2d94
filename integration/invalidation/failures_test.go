package invalidation

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

func TestKillsLoseNoDeletionAndKeepOtherKeys(t *testing.T) {
	long.Test(t, "kills the follower and both servers")
	t.Parallel()
	s := newSetup(t, ownPostgres(t)).startLarder(1)
	f := s.follow()
	s.set("user:1", "user:2", "user:3", "user:4", "user:5")

	f.kill()
	s.exec("UPDATE users SET version = 1 WHERE id = 1")
	f = s.follow()
	s.expect(false, "user:1")

	s.larder.Nodes[0].Kill()
	s.exec("UPDATE users SET version = 1 WHERE id = 2")
	eventually(t, func() error {
		if _, err := f.get("/readyz"); err == nil {
			return fmt.Errorf("the follower is ready without Larder")
		}
		return nil
	})
	must(t, s.larder.Nodes[0].Start())
	s.awaitDeleted("user:2")

	must(t, f.cmd.Process.Signal(syscall.SIGSTOP))
	s.exec("UPDATE users SET version = 1 WHERE id = 3")
	s.server.Crash()
	must(t, s.server.Launch())
	must(t, f.cmd.Process.Signal(syscall.SIGCONT))
	s.db.Reset()
	s.exec("UPDATE users SET version = 1 WHERE id = 4")
	s.flush()
	s.expect(false, "user:3", "user:4")
	s.expect(true, "user:5")

	must(t, f.cmd.Process.Signal(syscall.SIGTERM))
	f.awaitExit(0)
}

func TestSecondFollowerTakesOver(t *testing.T) {
	long.Test(t, "waits for PostgreSQL's timeout")
	t.Parallel()
	s := newSetup(t, nil).startLarder(1)
	first, second := s.follow(), s.follow()
	if a, b := first.metric("active"), second.metric("active"); a != 1 || b != 0 {
		t.Fatalf("the followers report %v and %v as active, want 1 and 0", a, b)
	}
	s.set("user:9")
	must(t, first.cmd.Process.Signal(syscall.SIGSTOP))
	s.checkChanges(change{"UPDATE users SET version = 1 WHERE id = 1", "user:1", ""})
	must(t, first.cmd.Process.Signal(syscall.SIGCONT))
	first.awaitLog("standing by")
	second.kill()
	s.checkChanges(change{"UPDATE users SET version = 1 WHERE id = 2", "user:2", ""})
	s.flush()
	s.expect(true, "user:9")
}

// TestMissedChangesPurge has one case for each way in which a stopped follower can miss the change of user 1.
func TestMissedChangesPurge(t *testing.T) {
	long.Test(t, "restarts followers")
	t.Parallel()
	const update = "UPDATE users SET version = 1 WHERE id = 1"
	for _, c := range []struct {
		name, cause string
		miss        func(s *setup)
	}{
		{"position deleted", "no_position", func(s *setup) { s.do("DEL", "larder:invalidate:"+s.name) }},
		{"position overwritten", "no_position", func(s *setup) { s.do("SET", "larder:invalidate:"+s.name, "text") }},
		{"new template", "new_rules", func(s *setup) { s.rules = []string{"users=user:{id}:profile"} }},
		{"slot dropped", "missed_changes", func(s *setup) { s.exec("SELECT pg_drop_replication_slot('" + s.name + "')") }},
		{"slot advanced", "missed_changes", func(s *setup) {
			s.exec(update)
			s.exec("SELECT pg_replication_slot_advance('" + s.name + "', pg_current_wal_flush_lsn())")
		}},
		{"table unpublished for a time", "new_tables", func(s *setup) {
			s.exec("ALTER PUBLICATION larder DROP TABLE users")
			s.exec(update)
			s.exec("ALTER PUBLICATION larder ADD TABLE users")
		}},
		{"updates unpublished for a time", "new_tables", func(s *setup) {
			s.exec("ALTER PUBLICATION larder SET (publish = 'insert')")
			s.exec(update)
			s.exec("ALTER PUBLICATION larder SET (publish = 'insert, update, delete, truncate')")
		}},
		{"publication recreated", "new_tables", func(s *setup) {
			s.exec("DROP PUBLICATION larder")
			s.exec(update)
			s.exec("CREATE PUBLICATION larder FOR ALL TABLES")
		}},
		{"table replaced", "new_tables", func(s *setup) {
			s.exec("DROP TABLE users; CREATE TABLE users (id int PRIMARY KEY); ALTER PUBLICATION larder ADD TABLE users")
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := newSetup(t, nil).startLarder(1)
			s.follow().kill()
			s.awaitSQL("SELECT NOT active FROM pg_replication_slots WHERE slot_name = '" + s.name + "'")
			s.set("user:1", "user:1:profile", "other:1")
			c.miss(s)
			s.follow().awaitPurge(c.cause)
			purged, kept := "user:1", "user:1:profile"
			if c.cause == "new_rules" {
				purged, kept = kept, purged
			}
			s.expect(false, purged)
			s.expect(true, kept, "other:1")
		})
	}
}

func TestInvalidatedSlotIsReplaced(t *testing.T) {
	long.Test(t, "fills WAL segments")
	t.Parallel()
	s := newSetup(t, ownPostgres(t, "max_slot_wal_keep_size = 0")).startLarder(1)
	s.follow().kill()
	s.set("user:1")
	for range 3 {
		s.exec("UPDATE users SET version = version + 1")
		s.exec("SELECT pg_switch_wal()")
		s.exec("CHECKPOINT")
	}
	s.awaitSQL("SELECT wal_status = 'lost' FROM pg_replication_slots")
	s.follow().awaitPurge("missed_changes")
	s.expect(false, "user:1")
}

// TestRestoreOfLarderPurges brings a deleted value back, with an old copy of the data directory.
func TestRestoreOfLarderPurges(t *testing.T) {
	long.Test(t, "restarts Larder")
	t.Parallel()
	s := newSetup(t, nil).startLarder(1)
	f, n := s.follow(), s.larder.Nodes[0]
	s.set("user:1", "other:1")
	saved := filepath.Join(t.TempDir(), "saved")
	must(t, n.Stop())
	must(t, os.CopyFS(saved, os.DirFS(n.Dir)))
	must(t, n.Start())
	s.exec("UPDATE users SET version = 1 WHERE id = 1")
	s.flush()
	s.expect(false, "user:1")

	must(t, n.Stop())
	must(t, os.RemoveAll(n.Dir))
	must(t, os.Rename(saved, n.Dir))
	must(t, n.Start())
	f.awaitPurge("missed_changes")
	s.expect(false, "user:1")
	s.expect(true, "other:1")
}

func TestFailoverOfPostgreSQLPurges(t *testing.T) {
	long.Test(t, "promotes a replica")
	t.Parallel()
	s := newSetup(t, ownPostgres(t)).startLarder(1)
	replica := startReplica(t, s.server)
	s.follow().kill()
	s.server.Crash()
	s.server, s.db = replica, s.connect(replica, s.name)
	s.exec("SELECT pg_promote()")
	s.set("user:1", "other:1")
	f := s.follow()
	f.awaitPurge("new_server")
	f.awaitLog("pg_drop_replication_slot('" + s.name + "')")
	s.expect(false, "user:1")
	s.expect(true, "other:1")
}

// fillCache writes keys until the count is reached or Larder refuses, and reports whether it did refuse.
func (s *setup) fillCache(count int) (refused bool) {
	for i := range count {
		if err := s.cache.Set(s.t.Context(), fmt.Sprint("filler:", i), strings.Repeat("x", 10_000), 0).Err(); err != nil {
			return true
		}
	}
	return false
}

func TestPositionIsNotEvicted(t *testing.T) {
	long.Test(t, "fills a cache")
	t.Parallel()
	s := newSetup(t, nil).startLarder(1, "--appendfsync", "no", "--db-config", "0 maxbytes 1mb policy allkeys-random")
	s.follow().kill()
	s.fillCache(2000)
	if keys := s.do("DBSIZE").(int64); keys > 500 {
		t.Fatalf("the cache has %d keys, so it has evicted too few", keys)
	}
	s.expect(true, "larder:invalidate:"+s.name)
}

func TestDeletionsContinueWhileLarderIsFull(t *testing.T) {
	long.Test(t, "fills a cache")
	t.Parallel()
	s := newSetup(t, nil).startLarder(1, "--appendfsync", "no", "--db-config", "0 maxbytes 1mb policy noeviction")
	f := s.follow()
	s.set("user:1", "user:2")
	if !s.fillCache(2000) {
		t.Fatal("the cache did not become full")
	}
	f.awaitLog("Larder is full")
	s.exec("UPDATE users SET version = 1 WHERE id = 1")
	s.awaitDeleted("user:1")
	s.do("CACHE.PURGE", 0, "filler:", "COUNT", 10_000)
	s.flush()
	s.expect(true, "user:2")
}

func TestDeletionsContinueOnFullDisk(t *testing.T) {
	long.Test(t, "fills a disk")
	t.Parallel()
	s := newSetup(t, nil)
	s.larder = nodes.Start(t, nodes.Options{Binary: larderBinary, Count: 1, DiskSize: 96 << 20, Directives: []string{"--log-segment-size", "4mb"}})
	if !s.larder.HasPrivateDisks() {
		t.Skip("cannot mount a file system")
	}
	n := s.larder.Nodes[0]
	s.connectCache(n)
	f := s.follow()
	s.set("user:1", "user:2", "other:1")
	must(t, n.FillDisk())
	if !s.fillCache(20_000) {
		t.Fatal("the disk did not become full")
	}
	f.awaitLog("MISCONF")
	s.exec("UPDATE users SET version = 1 WHERE id = 1")
	s.awaitDeleted("user:1")
	s.expect(true, "user:2")
	s.exec("TRUNCATE users")
	s.awaitDeleted("user:2")
	must(t, n.FreeDisk())
	s.flush()
	s.expect(true, "other:1")
}

func TestFrozenLarderDoesNotDelayShutdownOfPostgreSQL(t *testing.T) {
	long.Test(t, "stops PostgreSQL")
	t.Parallel()
	s := newSetup(t, ownPostgres(t)).startLarder(1)
	f := s.follow()
	s.set("user:1")
	s.larder.Nodes[0].Pause()
	s.exec("UPDATE users SET version = 1")
	eventually(t, func() error {
		if lag := f.metric("lag_seconds"); lag < 3 {
			return fmt.Errorf("the lag is %v s, so the follower is not waiting for Larder yet", lag)
		}
		return nil
	})
	s.server.Stop()
	s.larder.Nodes[0].Resume()
	f.awaitLog("msg=reconnecting ")
	if _, first, _ := strings.Cut(f.log(), "msg=reconnecting "); !strings.HasPrefix(first, `cause="query PostgreSQL`) {
		t.Errorf("the session has ended with %.200s, want an error of PostgreSQL before Larder's timeout", first)
	}
	must(t, s.server.Launch())
	s.awaitDeleted("user:1")
}
