package invalidation

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// load returns the cached version of a user, or -1. On a miss it fills the cache from source, after a delay.
func (s *setup) load(ctx context.Context, source *pgxpool.Pool, id int, delay time.Duration) (version int, err error) {
	key := fmt.Sprint("user:", id)
	reply, err := s.cache.Do(ctx, "CACHE.FETCH", key, "LEASE", 1000).Slice()
	if err != nil {
		return -1, err
	}
	if value, ok := reply[1].(string); ok {
		return strconv.Atoi(value)
	}
	if reply[2] == int64(0) {
		return -1, nil
	}
	if err := source.QueryRow(ctx, "SELECT version FROM users WHERE id = $1", id).Scan(&version); err != nil {
		return -1, err
	}
	time.Sleep(delay)
	return -1, s.cache.Do(ctx, "CACHE.FILL", key, reply[2], -1, version).Err()
}

// race updates each of many rows once, while a loader reads it from source. Values have no TTL, so a stale one would stay
// forever. midway, if not nil, is called when a third of the rows are done.
func (s *setup) race(rows int, source *pgxpool.Pool, midway func()) {
	s.t.Helper()
	var next atomic.Int64
	var workers sync.WaitGroup
	defer workers.Wait()
	third := make(chan struct{})
	for range 8 {
		workers.Go(func() {
			for id := int(next.Add(1)); id <= rows; id = int(next.Add(1)) {
				if id == rows/3 {
					close(third)
				}
				if !s.t.Failed() {
					s.raceRow(source, id)
				}
			}
		})
	}
	if <-third; midway != nil {
		midway()
	}
}

func (s *setup) raceRow(source *pgxpool.Pool, id int) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	random := rand.New(rand.NewPCG(uint64(id), 0))
	upTo := func(limit time.Duration) time.Duration { return time.Duration(random.Int64N(int64(limit))) }
	var writer sync.WaitGroup
	defer writer.Wait()
	writeDelay := upTo(3 * time.Millisecond)
	writer.Go(func() {
		time.Sleep(writeDelay)
		if _, err := s.db.Exec(ctx, "UPDATE users SET version = 1 WHERE id = $1", id); err != nil {
			s.t.Error(err)
		}
	})
	for polls := 0; ; polls++ {
		version, err := s.load(ctx, source, id, upTo(5*time.Millisecond)*time.Duration(id%2))
		if version == 1 {
			return
		}
		if ctx.Err() != nil {
			s.t.Errorf("user %d: the cache has version %d (%v), want 1", id, version, err)
			return
		}
		time.Sleep(time.Duration(min(polls, 200)) * 100 * time.Microsecond)
	}
}

// addUsers fills the table up to the number of rows of a race, and returns that number.
func (s *setup) addUsers() int {
	rows := long.Or(2000, 200)
	s.exec(fmt.Sprintf("INSERT INTO users SELECT generate_series(11, %d)", rows))
	return rows
}

func TestRaceLeavesNoStaleValue(t *testing.T) {
	t.Parallel()
	s := newSetup(t, nil).startLarder(1)
	rows := s.addUsers()
	f := s.follow()
	s.race(rows, s.db, nil)
	if purges, deletions := f.metric("purges_total"), f.metric("deletions_total"); purges != 1 || deletions < float64(rows)/2 {
		t.Errorf("got %v purges and %v deletions, want only the first purge, and a deletion for each row", purges, deletions)
	}
}

func TestRaceWithSynchronousStandby(t *testing.T) {
	long.Test(t, "starts two PostgreSQL servers")
	t.Parallel()
	s := newSetup(t, ownPostgres(t)).startLarder(1)
	rows := s.addUsers()
	startReplica(t, s.server)
	s.setStandbyNames("replica")
	s.awaitSQL("SELECT count(*) = 1 FROM pg_stat_replication WHERE sync_state = 'sync'")
	s.follow()
	s.race(rows, s.db, nil)
}

func (s *setup) setStandbyNames(names string) {
	s.t.Helper()
	s.exec("ALTER SYSTEM SET synchronous_standby_names = '" + names + "'")
	s.exec("SELECT pg_reload_conf()")
	s.awaitSQL("SELECT current_setting('synchronous_standby_names') = '" + names + "'")
}

// TestRaceOnReplica has loaders read a lagging replica, which has its own follower.
func TestRaceOnReplica(t *testing.T) {
	long.Test(t, "starts two PostgreSQL servers")
	t.Parallel()
	s := newSetup(t, ownPostgres(t, "recovery_min_apply_delay = 10ms"))
	s.requireVersion(16)
	s.startLarder(1)
	rows := s.addUsers()
	s.server = startReplica(t, s.server)
	f := s.launch()
	eventually(t, func() error {
		s.exec("SELECT pg_log_standby_snapshot()") // the replica needs one to create the slot
		_, err := f.get("/readyz")
		return err
	})
	s.race(rows, s.connect(s.server, s.name), nil)
}

func TestRaceAcrossLarderFailover(t *testing.T) {
	long.Test(t, "kills a leader")
	t.Parallel()
	s := newSetup(t, nil).startLarder(3)
	rows := s.addUsers()
	f := s.follow()
	leader := slices.IndexFunc(s.larder.Nodes, (*nodes.Node).IsLeader)
	s.connectCache(s.larder.Nodes[(leader+1)%3])
	s.race(rows, s.db, s.larder.Nodes[leader].Kill)
	if purges := f.metric("purges_total"); purges != 1 {
		t.Errorf("got %v purges, want only the first", purges)
	}
}

func TestRaceAndPurgeWithThreeShards(t *testing.T) {
	long.Test(t, "starts three nodes")
	t.Parallel()
	s := newSetup(t, nil).startLarder(3, "--cluster-enabled", "yes", "--shards", "3")
	must(t, s.larder.AwaitSettled())
	rows := s.addUsers()
	f := s.follow()
	s.race(rows, s.db, nil)
	s.set("other:1", "other:2", "other:3")
	s.exec("TRUNCATE users")
	f.awaitPurge("truncate")
	for id := 1; id <= rows; id++ {
		s.expect(false, fmt.Sprint("user:", id))
	}
	s.expect(true, "other:1", "other:2", "other:3")
}

// updateInvisibly updates user 1 in a transaction whose commit is in the WAL, but waits for an absent standby. It returns
// the function that makes the commit visible.
func (s *setup) updateInvisibly() (release func()) {
	s.t.Helper()
	s.setStandbyNames("absent")
	s.exec("CHECKPOINT") // the checkpointer, which enables the waits, has then read the setting
	var writer sync.WaitGroup
	writer.Go(func() { _, _ = s.db.Exec(s.t.Context(), "UPDATE users SET version = 1 WHERE id = 1") }) // the callers check the row
	s.t.Cleanup(writer.Wait)
	s.awaitSQL("SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
	return func() {
		s.setStandbyNames("")
		writer.Wait()
	}
}

// awaitVersion loads user 1 until the cache has the given version.
func (s *setup) awaitVersion(want int) {
	s.t.Helper()
	eventually(s.t, func() error {
		if got, err := s.load(s.t.Context(), s.db, 1, 0); got != want {
			return fmt.Errorf("the cache has version %d (%v), want %d", got, err, want)
		}
		return nil
	})
}

func TestDeletionWaitsUntilCommitIsVisible(t *testing.T) {
	long.Test(t, "waits for a warning")
	t.Parallel()
	s := newSetup(t, ownPostgres(t)).startLarder(1)
	f := s.follow()
	s.awaitVersion(0)
	release := s.updateInvisibly()
	f.awaitLog("a commit is still not visible")
	s.expect(true, "user:1")
	s.awaitVersion(0)
	if lag := f.metric("lag_seconds"); lag < 4 {
		t.Errorf("got a lag of %v s, but the follower has waited for 5 s", lag)
	}
	release()
	s.awaitVersion(1)
}

// TestPurgeIsRepeatedAfterRunningTransactions starts with a slot that is already past an invisible commit.
func TestPurgeIsRepeatedAfterRunningTransactions(t *testing.T) {
	long.Test(t, "waits for a transaction")
	t.Parallel()
	s := newSetup(t, ownPostgres(t)).startLarder(1)
	s.exec("SELECT pg_create_logical_replication_slot('" + s.name + "', 'pgoutput')")
	release := s.updateInvisibly()
	s.exec("SELECT pg_replication_slot_advance('" + s.name + "', pg_current_wal_flush_lsn())")
	s.launch().awaitPurge("no_position")
	s.awaitVersion(0)
	release()
	s.awaitVersion(1)
}
