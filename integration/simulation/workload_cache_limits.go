package simulation

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/larder-db/larder/integration/history"
)

// sizeTolerance is the fraction by which a reported size may differ from a recount, and exceed a limit.
const sizeTolerance = 0.05

// checkLiveness lets the cache evict any key. It must then accept a write to each key, stay within its limits without
// being emptied, and report its size correctly.
func (c *cache) checkLiveness() error {
	r := c.owner
	final := dbSettings{policy: "default"}
	if r.Features["db-limit"] || r.settings.hasNodeLimit() {
		final.policy = pick(newRand(r.Seed, "final settings"), allKeysPolicies...)
		if r.Features["db-limit"] {
			final.maxBytes = r.settings.tightLimit()
		}
		if err := eventually("DB.CONFIG still fails", func() error { return r.settings.change(r.source.Members[0], final) }); err != nil {
			return err
		}
	}
	written, err := c.writeAll()
	if err != nil {
		return err
	}
	return eventually("the size of the cache is wrong", func() error {
		if err := r.feed.compare(); err != nil {
			return err
		}
		return errors.Join(c.checkSize(final.maxBytes, written), c.checkDiskUsage(), r.checkVolumeSizes())
	})
}

// writeAll writes all keys except the bulk keys, and returns a lower bound on the size of those that do not expire.
func (c *cache) writeAll() (written int, err error) {
	client := c.owner.source.newClient(c.db)
	defer client.close()
	for _, block := range c.blocks {
		keys, _ := splitBulk(block)
		for _, k := range keys {
			if low, _ := k.kind.sizeBounds(k.name); !k.kind.expires {
				written += low
			}
		}
		for batch := range slices.Chunk(keys, cacheBatchKeys) {
			err := eventually("the cache does not accept writes", func() (err error) {
				_ = c.owner.feed.poll() // a full feed rejects writes
				var rejected []*cachedKey
				for i, writeErr := range c.rewrite(client, batch, nil) {
					if writeErr != nil {
						rejected, err = append(rejected, batch[i]), writeErr
					}
				}
				batch = rejected
				return err
			})
			if err != nil {
				return 0, err
			}
			time.Sleep(cacheInterval / blockCount)
		}
	}
	return written, nil
}

// checkSize recounts the database, and compares the result with its limit and with the size that the nodes report.
func (c *cache) checkSize(limit, written int) error {
	r := c.owner
	if err := c.readAll(r.source, c.observe); err != nil {
		return err
	}
	var low, high int
	for _, k := range c.keys() {
		if l, h := k.kind.sizeBounds(k.name); k.version != absent {
			low, high = low+l, high+h
		}
	}
	wantKept := written / 2
	if limit > 0 {
		wantKept = min(written, limit) / 2
	}
	if r.feed != nil || r.settings.hasNodeLimit() { // the cache shares its room
		wantKept /= 2
	}
	if high < wantKept {
		return fmt.Errorf("after writes of %d bytes under a limit of %d, only %d are left", written, limit, high)
	}
	if limit == 0 { // the size may be an estimate
		return nil
	}
	feedLow, feedHigh, err := r.feed.sizeBounds()
	if err != nil {
		return err
	}
	limited := low
	if !r.isSharded() { // otherwise a feed's bytes beyond a shard's share of its quota do not count
		limited += feedLow
	}
	if float64(limited) > (1+sizeTolerance)*float64(limit) {
		return fmt.Errorf("a recount finds %d bytes or more under a limit of %d", limited, limit)
	}
	low, high = low+feedLow, high+feedHigh
	for _, reported := range c.reportedSizes() {
		if float64(reported) < (1-sizeTolerance)*float64(low) || float64(reported) > (1+sizeTolerance)*float64(high) {
			return fmt.Errorf("the reported size is %d, but a recount finds %d to %d bytes", reported, low, high)
		}
	}
	return nil
}

var bytesField = regexp.MustCompile(`(?:^|,)bytes=(\d+)`)

// reportedSizes returns the size of the database on each node. If a node may lack a shard, it returns the average of the
// replicas instead.
func (c *cache) reportedSizes() (sizes []int) {
	source, total := c.owner.source, 0
	for _, n := range source.Members {
		size := 0
		if match := bytesField.FindStringSubmatch(n.info("dbstat_" + strconv.Itoa(c.db))); match != nil {
			size, _ = strconv.Atoi(match[1])
		}
		sizes, total = append(sizes, size), total+size
	}
	if len(source.Members) > source.replicas() && !c.owner.Features["read-replica"] {
		return []int{total / source.replicas()}
	}
	return sizes
}

// checkDiskUsage checks that each node's stores are within maxdisk.
func (c *cache) checkDiskUsage() error {
	if !c.owner.Features["maxdisk"] {
		return nil
	}
	for _, n := range c.owner.source.Members {
		if size, err := strconv.Atoi(n.info("store_bytes_on_disk")); err != nil || size > maxDiskBytes {
			return errors.Join(fmt.Errorf("the stores of %s have %d bytes, and maxdisk is %d", n.name(), size, maxDiskBytes), err)
		}
	}
	return nil
}

// measurePrefixes is the operation that samples the keys of the cache, whichever shards have them at the time.
func measurePrefixes(r *Run, s history.Step, rng *rand.Rand) error {
	c := r.source.newClient(r.cache.db)
	defer c.close()
	c.node = s.Nodes[0]
	_, err := c.do("DB.PREFIXES", "SAMPLES", pick(rng, "10", "100000"))
	return err
}
