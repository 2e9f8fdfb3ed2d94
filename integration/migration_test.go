package integration

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// noMigrations reports whether no migration is in progress.
func noMigrations(r *status.Report) bool { return len(r.Migrations) == 0 }

// staticKeys is the number of unchanging keys in the migration tests.
const staticKeys = 4000

// exactlyOnceWorkload is a workload of operations that must run exactly once: increments of shared counters, and transfers between accounts under
// WATCH. It tolerates only redirections.
type exactlyOnceWorkload struct {
	c       *shardedCluster
	acked   [16]atomic.Int64
	unknown [16]atomic.Int64 // increments with an unknown outcome
	failed  []error          // guarded by mu
	mu      sync.Mutex
	aborted atomic.Int64
	ctx     context.Context
	stop    context.CancelFunc
	running sync.WaitGroup
}

const initialBalance = 1000 // of each account

func (c *shardedCluster) startExactlyOnceWorkload(clients int) *exactlyOnceWorkload {
	x := &exactlyOnceWorkload{c: c}
	x.ctx, x.stop = context.WithCancel(context.Background())
	for i := range x.acked {
		for _, side := range []string{"from", "to"} {
			c.retry(func() error { return c.client.Set(c.ctx, accountKey(i, side), initialBalance, 0).Err() })
		}
	}
	for n := range clients {
		rng := rand.New(rand.NewPCG(uint64(n), 2))
		x.running.Go(func() {
			for x.ctx.Err() == nil {
				if err := x.step(rng.IntN(len(x.acked))); err != nil {
					x.mu.Lock()
					x.failed = append(x.failed, err)
					x.mu.Unlock()
				}
			}
		})
	}
	c.t.Cleanup(func() { x.stop(); x.running.Wait() })
	return x
}

func counterKey(i int) string              { return "counter" + strconv.Itoa(i) }
func accountKey(i int, side string) string { return "{account" + strconv.Itoa(i) + "}" + side }

func (x *exactlyOnceWorkload) step(i int) error {
	if err := x.c.client.Incr(x.c.ctx, counterKey(i)).Err(); err != nil {
		x.unknown[i].Add(1)
		return fmt.Errorf("INCR: %w", err)
	}
	x.acked[i].Add(1)
	from, to := accountKey(i, "from"), accountKey(i, "to")
	err := x.c.client.Watch(x.c.ctx, func(tx *redis.Tx) error {
		a, err := tx.Get(x.c.ctx, from).Int()
		if err != nil {
			return err
		}
		b, err := tx.Get(x.c.ctx, to).Int()
		if err != nil {
			return err
		}
		_, err = tx.TxPipelined(x.c.ctx, func(p redis.Pipeliner) error {
			p.Set(x.c.ctx, from, a-1, 0)
			p.Set(x.c.ctx, to, b+1, 0)
			return nil
		})
		return err
	}, from, to)
	_, moved := redis.IsMovedError(err) // go-redis does not follow a redirection inside a transaction
	if moved || errors.Is(err, redis.TxFailedErr) {
		x.aborted.Add(1)
		return nil
	}
	if err != nil {
		x.aborted.Add(1)
		return fmt.Errorf("a transfer: %w", err)
	}
	return nil
}

// verify stops the workload and verifies its data. It returns the number of keys that the workload created.
func (x *exactlyOnceWorkload) verify() int {
	x.stop()
	x.running.Wait()
	t, transfers, keys, total := x.c.t, 0, 0, int64(0)
	t.Helper()
	if len(x.failed) > 0 && x.c.sumOfTerms() == x.c.initialTerms {
		t.Errorf("operations failed although no leader changed: %v", x.failed)
	}
	for i := range x.acked {
		acked, to := x.acked[i].Load(), 0
		total += acked
		keys += 2
		x.c.retry(func() error {
			n, err := x.c.client.Get(x.c.ctx, counterKey(i)).Int64()
			if errors.Is(err, redis.Nil) && acked == 0 {
				return nil
			}
			if err == nil && (n < acked || n > acked+x.unknown[i].Load()) {
				err = fmt.Errorf("%s is %d, want %d plus up to %d more", counterKey(i), n, acked, x.unknown[i].Load())
			}
			return err
		})
		if x.c.client.Exists(x.c.ctx, counterKey(i)).Val() == 1 {
			keys++
		}
		x.c.retry(func() error {
			a, err := x.c.client.Get(x.c.ctx, accountKey(i, "from")).Int()
			b, err2 := x.c.client.Get(x.c.ctx, accountKey(i, "to")).Int()
			if err = errors.Join(err, err2); err == nil && a+b != 2*initialBalance {
				err = fmt.Errorf("the accounts %d have %d and %d, want a sum of 2000", i, a, b)
			}
			to = b
			return err
		})
		transfers += to - initialBalance
	}
	if done := total - x.aborted.Load(); len(x.failed) == 0 && int64(transfers) != done {
		t.Errorf("the balances show %d transfers, want %d", transfers, done)
	}
	t.Logf("%d transfers, of which %d were aborted", total, x.aborted.Load())
	return keys
}

// migratedSlots move back and forth between shards 1 and 2.
var migratedSlots = metadata.Range{From: 0, To: 3999}

// ownerOf returns the shard that owns a slot.
func ownerOf(r *status.Report, slot uint16) uint32 {
	for _, g := range r.Groups {
		if slices.ContainsFunc(g.Slots, func(s metadata.Range) bool { return s.From <= slot && slot <= s.To }) {
			return g.Group
		}
	}
	return 0
}

// migrateThen starts a migration between shards 1 and 2, and runs a subcommand on it while it is in progress. If the migration finishes
// first, migrateThen tries again in the opposite direction.
func (c *shardedCluster) migrateThen(subcommand string) metadata.Migration {
	c.t.Helper()
	var err error
	for range 50 {
		r := c.awaitStatus("no migration is in progress", noMigrations)
		m := metadata.Migration{From: 1, To: 2}
		if ownerOf(&r, migratedSlots.From) == 2 {
			m.From, m.To = 2, 1
		}
		out := c.mustClusterCLI("migrate-slots", "--from", fmt.Sprint(m.From), "--to", fmt.Sprint(m.To), "--slots", fmt.Sprintf("%d-%d", migratedSlots.From, migratedSlots.To))
		if _, err = fmt.Sscanf(out, "migration %d", &m.ID); err != nil {
			c.t.Fatalf("migrate-slots printed %q, want a migration ID: %v", out, err)
		}
		if _, err = c.RunCLI(waitTimeout, "cluster", subcommand, "--migration", fmt.Sprint(m.ID), "--addr", c.Nodes[0].Addr()); err == nil {
			return m
		}
	}
	c.t.Fatalf("every migration finished before the %s command: %v", subcommand, err)
	return metadata.Migration{}
}

// Slots migrate between shards. One migration is paused and resumed, and another is cancelled. go-redis clients must see no errors.
func TestMigrationUnderLoad(t *testing.T) {
	long.Test(t, "moves slots or replicas of a cluster under load for many seconds")
	t.Parallel()
	c := startSharded(t, nodes.Options{Count: 3}, 2)
	c.mustClusterCLI("add-shards", "1")
	c.awaitStatus("the third shard has three voters", func(r *status.Report) bool { return r.Settled && r.Groups[3].Voters == 3 })
	c.fill(staticKeys)
	c.startWriters(8)
	workload := c.startExactlyOnceWorkload(4)
	for _, move := range [][3]string{{"1", "2", "0-8191"}, {"2", "3", "4000-12000"}, {"3", "1", "5000-5000,6000-7000"}, {"2", "1", "0-3999"}} {
		c.mustClusterCLI("migrate-slots", "--from", move[0], "--to", move[1], "--slots", move[2])
		c.awaitStatus("the migration has ended", noMigrations)
	}
	paused := c.migrateThen("pause")
	r := c.awaitStatus("the migration is paused", func(r *status.Report) bool { return len(r.Migrations) == 1 && !r.Migrations[0].Driven })
	if m := r.Migrations[0]; m.ID != paused.ID || !m.Paused || m.State != metadata.MigrationCopying {
		t.Errorf("migration %d is %+v, want it paused while copying", paused.ID, m)
	}
	c.mustClusterCLI("resume", "--migration", fmt.Sprint(paused.ID))
	r = c.awaitStatus("the migration has ended", noMigrations)
	if got := ownerOf(&r, migratedSlots.From); got != paused.To {
		t.Errorf("after a resumed migration, shard %d owns the slots, want %d", got, paused.To)
	}
	canceled := c.migrateThen("cancel")
	r = c.awaitStatus("the migration is cancelled", noMigrations)
	if got := ownerOf(&r, migratedSlots.From); got != canceled.From {
		t.Errorf("after a cancelled migration, shard %d owns the slots, want %d", got, canceled.From)
	}
	c.verify(staticKeys, workload.verify(), false)
}

// Random nodes are killed at random points of migrations. No data may be lost.
func TestMigrationSurvivesKills(t *testing.T) {
	long.Test(t, "kills processes at random for many seconds")
	t.Parallel()
	c := startSharded(t, nodes.Options{Count: 3, Failover: true}, 2)
	c.fill(staticKeys)
	c.startWriters(8)
	from, to := "1", "2"
	for end := time.Now().Add(15 * time.Second); time.Now().Before(end); from, to = to, from {
		c.mustClusterCLI("migrate-slots", "--from", from, "--to", to, "--slots", "1000-7000")
		time.Sleep(time.Duration(c.rng.IntN(150)) * time.Millisecond) // reaches a random step of the migration
		victim := c.Nodes[c.rng.IntN(len(c.Nodes))]
		victim.Kill()
		time.Sleep(time.Duration(c.rng.IntN(1500)) * time.Millisecond) // with and without an election
		if err := victim.Start(); err != nil {
			t.Fatal(err)
		}
		c.awaitStatus("the migration has ended", noMigrations)
	}
	c.awaitSettled()
	c.verify(staticKeys, 0, true)
}
