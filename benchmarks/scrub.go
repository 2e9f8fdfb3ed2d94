package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/internal/test/pagecache"
)

// Scrubbing: what a whole scrub does to the caches of three nodes whose data is ten times their memory, and how much CPU
// time a scheduled one takes. Half of the values are in tables, and half in value files.

const (
	scrubSmallValue, scrubLargeValue = 100, 1000
	scrubHotDivisor                  = 100 // of the small keys
	scrubMaxCPU                      = 2   // percent of a core
	// scrubStartTime bounds the wait for a scheduled scrub. Nodes check once a minute whether one is due.
	scrubStartTime = 2 * time.Minute
)

var scrubCommand = []string{"scrub", "--addr", "ADDR"}

func (b *bench) scrub() error {
	n := b.sizes.keys / 4 // of each size
	maxmemory := max(n*(scrubSmallValue+scrubLargeValue)/10>>20, 16) << 20
	c, err := b.startCluster(3, 3, "--appendfsync", "everysec", "--maxmemory", fmt.Sprint(maxmemory))
	if err != nil {
		return err
	}
	defer c.destroy()
	leader, err := c.leader()
	if err == nil {
		err = errors.Join(b.fill(leader, n, keyOf, scrubSmallValue), b.fill(leader, n, shortKeyOf, scrubLargeValue), c.awaitCaughtUp())
	}
	if err == nil {
		err = errors.Join(c.broadcast("SAVE"), b.awaitAllIdle(c.nodes...), b.awaitStableStore(leader))
	}
	if err == nil {
		b.report.note("Scrubbing: three nodes with %s keys, and maxmemory %d MiB.", number(float64(2*n)), maxmemory>>20)
		err = b.scrubDisplacement(c, leader, n/scrubHotDivisor)
	}
	if err == nil {
		err = b.scrubCPU(c)
	}
	return err
}

// broadcast sends a command to each node.
func (c *cluster) broadcast(command ...string) error {
	for _, s := range c.nodes {
		t, err := c.b.connect(s, 1)
		if err == nil {
			err = t.list[0].do(command...)
		}
		if t.close(); err != nil {
			return err
		}
	}
	return nil
}

// awaitStableStore waits until a node has written no table or value file for a while. The compactions after a load may
// start seconds after the node has become idle, and they change the caches too.
func (b *bench) awaitStableStore(s *server) error {
	var files []string
	var changed time.Time
	return b.poll(scrubStartTime, time.Second, func() (bool, error) {
		if now := storeFiles(s); !slices.Equal(now, files) {
			files, changed = now, time.Now()
		}
		return time.Since(changed) > b.sizes.observation/3, nil
	})
}

// storeFiles returns the paths of a node's tables and value files.
func storeFiles(s *server) (paths []string) {
	eachFile(s.dir, func(path string, _ int64) {
		if strings.HasSuffix(path, ".sst") || strings.HasSuffix(path, ".val") {
			paths = append(paths, path)
		}
	})
	return paths
}

// cacheState describes the caches of a node.
type cacheState struct {
	hotHits           float64 // percent of the hot keys that are in the front
	blocks            int     // bytes in the block cache
	pages, storeBytes int64   // of the tables and value files: in the page cache, and in all
}

// readCaches returns the state of a node's caches. It reads the hot keys last.
func (b *bench) readCaches(s *server, hot int) (state cacheState, err error) {
	var errs [5]error
	var before, after int
	state.pages, state.storeBytes, errs[0] = pagecache.Resident(storeFiles(s)...)
	state.blocks, errs[1] = s.info("larder_cache")
	before, errs[2] = s.info("front_misses")
	errs[3] = b.readAll(s, hot, keyOf, scrubSmallValue)
	after, errs[4] = s.info("front_misses")
	state.hotHits = 100 * (1 - float64(after-before)/float64(hot))
	return state, errors.Join(errs[:]...)
}

// scrubDisplacement compares the leader's caches before and after `larder cluster scrub`. The page cache starts empty, so
// every page that the scrub adds would have displaced another one on a machine with less memory.
func (b *bench) scrubDisplacement(c *cluster, leader *server, hot int) error {
	for range 3 {
		if err := b.readAll(leader, hot, keyOf, scrubSmallValue); err != nil {
			return err
		}
	}
	if err := dropPageCache(leader.dir, true); err != nil {
		return err
	}
	before, err := b.readCaches(leader, hot)
	if err != nil {
		return err
	}
	begun := time.Now()
	if _, err := c.command(scrubCommand); err != nil {
		return err
	}
	took := time.Since(begun)
	after, err := b.readCaches(leader, hot)
	if err != nil {
		return err
	}
	b.report.value(fmt.Sprintf("requested scrub of %d MiB on each node, with digests", after.storeBytes>>20), "s", took.Seconds(), 0, 0)
	b.report.atLeast(fmt.Sprintf("hits of %d hot keys in the front after a scrub (before: %.1f %%)", hot, before.hotHits), "%", after.hotHits, before.hotHits-1)
	b.report.value(fmt.Sprintf("block cache after a scrub (before: %d KiB)", before.blocks>>10), "KiB", float64(after.blocks>>10), 0, 0)
	b.report.value("store files that a scrub adds to the page cache", "%", 100*float64(after.pages-before.pages)/float64(after.storeBytes), 0, 1)
	return nil
}

// scrubCPU measures a scheduled scrub whose interval is so short that only its share of the CPU limits it. A scrub at the
// default interval is no faster.
func (b *bench) scrubCPU(c *cluster) error {
	idle, err := b.cpuShares(c.nodes, b.sizes.observation/2)
	if err == nil {
		err = c.broadcast("CONFIG", "SET", "scrub-interval", "1")
	}
	for _, s := range c.nodes {
		if err == nil {
			err = b.poll(scrubStartTime, 200*time.Millisecond, func() (bool, error) {
				running, err := s.info("larder_scrub_in_progress")
				return running == 1, err
			})
		}
	}
	if err != nil {
		return err
	}
	busy, err := b.cpuShares(c.nodes, b.sizes.observation)
	if err != nil {
		return err
	}
	highest := 0.0
	for i := range busy {
		highest = max(highest, busy[i]-idle[i])
	}
	b.report.value("CPU time of a scheduled scrub at its highest rate, on the busiest node", "% of a core", highest, 0, scrubMaxCPU)
	b.report.note("The nodes used %.2f %% of a core while idle, and %.2f %% while scrubbing.", idle, busy)
	return nil
}

// cpuShares returns the percent of a core that each server uses during the next period.
func (b *bench) cpuShares(servers []*server, period time.Duration) ([]float64, error) {
	shares := make([]float64, len(servers))
	for _, sign := range []float64{-1, 1} {
		if sign > 0 {
			select {
			case <-time.After(period):
			case <-b.ctx.Done():
				return nil, b.ctx.Err()
			}
		}
		for i, s := range servers {
			used, err := s.cpuTime()
			if err != nil {
				return nil, err
			}
			shares[i] += sign * 100 * used.Seconds() / period.Seconds()
		}
	}
	return shares, nil
}
