package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	watchedMoving  = 16                    // watched keys in the migrating slots
	watchedStaying = 4                     // watched keys in the source's other slots
	watchPeriod    = 10 * time.Millisecond // between the requests for one key
	maxPauseMillis = 100                   // target for the longest unavailability of a key
)

// keyWatcher alternately sets and gets one key, and checks that each read returns a value that it may have.
type keyWatcher struct {
	ctx    context.Context
	client redis.UniversalClient
	key    string
	acked  int // the latest acknowledged value, or -1
	sent   int // the latest value sent, or -1
	wrong  []string
}

func watchedKey(i int) []byte { return fmt.Appendf(nil, "watched:%d", i) }

func (w *keyWatcher) send(n int) error {
	if n%2 == 0 {
		w.sent = n
		err := w.client.Set(w.ctx, w.key, n, 0).Err()
		if err == nil {
			w.acked = n
		}
		return err
	}
	text, err := w.client.Get(w.ctx, w.key).Result()
	if errors.Is(err, redis.Nil) {
		text, err = "-1", nil
	}
	if err != nil {
		return err
	}
	got, err := strconv.Atoi(text)
	if err != nil || got < w.acked || got > w.sent {
		w.wrong = append(w.wrong, fmt.Sprintf("%s is %q, want %d to %d", w.key, text, w.acked, w.sent))
		return nil
	}
	w.acked = got // a value that was read must not be lost either
	return nil
}

// watch starts a keyWatcher for each key, on a shared cluster client.
func (c *cluster) watch(keys [][]byte) ([]*keyWatcher, *pacedLoad, func()) {
	client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: c.addrs()})
	all, clients := make([]*keyWatcher, len(keys)), make([]*pacedClient, len(keys))
	for i, key := range keys {
		all[i] = &keyWatcher{ctx: c.b.ctx, client: client, key: string(key), acked: -1, sent: -1}
		clients[i] = &pacedClient{period: watchPeriod, send: all[i].send}
	}
	load := startPaced(c.b.ctx, clients)
	return all, load, func() {
		load.stop()
		_ = client.Close() // no request is in flight
	}
}

// reportWatchers reports the errors between from and to, and all wrong reads.
func (b *bench) reportWatchers(all []*keyWatcher, load *pacedLoad, from, to time.Time) {
	_, failed := latencies(load.events(), from, to)
	var wrong []string
	for _, w := range all {
		wrong = append(wrong, w.wrong...)
	}
	b.report.wantZero("errors returned by go-redis", failed)
	b.report.wantZero("wrong values read", len(wrong))
	if failed > 0 {
		b.report.note("The first error: %v", load.firstError())
	}
	if len(wrong) > 0 {
		b.report.note("Wrong: %v", wrong[:min(len(wrong), 20)])
	}
}

// migration migrates half the slots of a loaded shard, and measures the pauses that a cluster client sees.
func (b *bench) migration() error {
	c, err := b.startCluster(voters, voters, "--cluster-enabled", "yes", "--shards", "2")
	if err != nil {
		return err
	}
	defer c.destroy()
	status, err := c.status()
	if err != nil {
		return err
	}
	if len(status.Shards) != 2 {
		return fmt.Errorf("there are %d shards instead of 2", len(status.Shards))
	}
	source, target := status.Shards[0], status.Shards[1]
	move, keep := splitInHalf(source.Slots)
	n := b.sizes.manyKeys / 2
	moving, staying := selectKeys(keysIn(move, n, keyOf), keyOf), selectKeys(keysIn(keep, n, keyOf), keyOf)
	if err := c.fillShard(source.ID, n, moving, staying); err != nil {
		return err
	}
	if err := b.awaitAllIdle(c.nodes...); err != nil {
		return err
	}
	var keys [][]byte
	for _, i := range keysIn(move, watchedMoving, watchedKey) {
		keys = append(keys, watchedKey(i))
	}
	for _, i := range keysIn(keep, watchedStaying, watchedKey) {
		keys = append(keys, watchedKey(i))
	}
	all, load, stop := c.watch(keys)
	defer stop()
	time.Sleep(time.Second) // let the clients connect
	begun := time.Now()
	time.Sleep(b.sizes.mix)
	moved := time.Now()
	if err := c.migrate(source.ID, target.ID, move); err != nil {
		return err
	}
	ended := time.Now()
	time.Sleep(time.Second)
	stop()
	b.reportMigration(n, all, load, begun, moved, ended)
	return c.verifyShards(source.ID, target.ID, n, moving, staying)
}

// fillShard writes n keys of each key function to the shard's leader.
func (c *cluster) fillShard(shard, n int, keys ...func(int) []byte) error {
	leader, err := c.leaderOf(shard)
	if err != nil {
		return err
	}
	for _, key := range keys {
		if err := c.b.fill(leader, n, key, valueBytes); err != nil {
			return err
		}
	}
	return nil
}

// migrate starts a migration and waits until it ends.
func (c *cluster) migrate(from, to int, slots []slotRange) error {
	if _, err := c.command(migrateCommand, "FROM", strconv.Itoa(from), "TO", strconv.Itoa(to), "SLOTS", slotText(slots)); err != nil {
		return err
	}
	err := c.b.poll(migrationTimeout, 500*time.Millisecond, func() (bool, error) {
		status, err := c.status()
		return err == nil && len(status.Migrations) == 0, err
	})
	if err != nil {
		return fmt.Errorf("the migration does not end: %w; %s", err, c.logs())
	}
	status, err := c.status()
	if err != nil {
		return err
	}
	for _, sh := range status.Shards {
		if sh.ID == to && !containsSlot(sh.Slots, slots[0].From) {
			return fmt.Errorf("the migration ended, but shard %d has the slots %v", to, sh.Slots)
		}
	}
	return nil
}

func (b *bench) reportMigration(n int, all []*keyWatcher, load *pacedLoad, begun, moved, ended time.Time) {
	var pause, pauseBefore, pauseStaying time.Duration
	for i, p := range load.clients {
		longest := longestPause(p.events(), moved, ended.Add(time.Second))
		pauseBefore = max(pauseBefore, longestPause(p.events(), begun, moved))
		if i < watchedMoving {
			pause = max(pause, longest)
		} else {
			pauseStaying = max(pauseStaying, longest)
		}
	}
	before, _ := latencies(load.events(), begun, moved)
	during, _ := latencies(load.events(), moved, ended)
	work := fmt.Sprintf("half the slots of a shard, %s keys, migrate under load", number(float64(n)))
	b.report.value(work+": time", "s", ended.Sub(moved).Seconds(), 0, 0)
	b.report.value("longest pause of a key that moves", "ms", pause.Seconds()*1000, 0, maxPauseMillis)
	b.report.value("longest pause of a key that stays", "ms", pauseStaying.Seconds()*1000, 0, 0)
	b.reportWatchers(all, load, begun, ended.Add(time.Second))
	b.report.note("Before the migration the longest pause was %.0f ms; p99 was %.2f ms before it and %.2f ms during it.",
		pauseBefore.Seconds()*1000, percentile(before, 99), percentile(during, 99))
}

// verifyShards checks that every key is on the expected shard, with a value of the expected size.
func (c *cluster) verifyShards(source, target, n int, moved, stayed func(int) []byte) error {
	for _, part := range []struct {
		shard int
		key   func(int) []byte
	}{{target, moved}, {source, stayed}} {
		leader, err := c.leaderOf(part.shard)
		if err != nil {
			return err
		}
		if err := c.b.readAll(leader, n, part.key, valueBytes); err != nil {
			return fmt.Errorf("keys of shard %d after the migration: %w", part.shard, err)
		}
	}
	return nil
}
