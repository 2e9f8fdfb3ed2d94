package simulation

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/integration/history"
)

// The cache of changeLeaderOfCache has room for orderedKeys, of which the oldest are in use.
const (
	orderedDB         = 15
	orderedKeys       = 120
	orderedUsedKeys   = 30
	orderedValueBytes = 1000
	// usageReportTime is long enough for the reads on a follower to reach the leader, and from there the other followers.
	usageReportTime = 3 * time.Second
)

// changeLeaderOfCache fills a cache, reads its oldest keys on any node, and changes the leader. The next one must evict other keys.
func changeLeaderOfCache(r *Run, s history.Step, rng *rand.Rand) (string, func()) {
	c := r.source
	if !c.requireIntact("before a cache is filled") {
		return skipped + " eviction-order", noUndo
	}
	policy, kills := pick(rng, "allkeys-lru", "allkeys-lfu"), rng.IntN(2) == 0
	description, undo := fmt.Sprintf("change of the leader of a full cache with %s; by a kill: %t", policy, kills), noUndo
	cache := orderedCache{client: c.newClient(orderedDB)}
	defer cache.close()
	cache.err = r.configure(orderedDB, dbSettings{orderedKeys * orderedValueBytes * 11 / 10, policy})
	cache.must("FLUSHDB")
	cache.write(0, orderedKeys)
	cache.node = s.Nodes[0]
	for range 3 {
		time.Sleep(time.Second)
		cache.must(append([]string{"MGET"}, orderedNames(0, orderedUsedKeys)...)...)
	}
	time.Sleep(usageReportTime)

	order := c.leaderFirst(s.Nodes)
	if kills {
		c.Members[order[0]].Kill()
		undo = c.Members[order[0]].Start
	} else {
		c.transferLeadership(c.Members[order[1]])
	}
	cache.write(orderedKeys, orderedKeys*4/3)
	if err := cache.checkEvictions(); err != nil {
		c.fail(fmt.Errorf("%s: %w", description, err))
	}
	return description, undo
}

// orderedCache is the client of changeLeaderOfCache. It sends nothing after an error.
type orderedCache struct {
	*client
	err error
}

func orderedNames(from, to int) (names []string) {
	for i := from; i < to; i++ {
		names = append(names, fmt.Sprint("ordered:", i))
	}
	return names
}

// must repeats a command until it succeeds, and returns its reply if that is a number.
func (c *orderedCache) must(args ...string) int {
	if c.err != nil {
		return 0
	}
	reply, err := c.retry(args...)
	c.err = err
	n, _ := strconv.Atoi(reply.Text)
	return n
}

func (c *orderedCache) write(from, to int) {
	args := []string{"MSET"}
	for _, name := range orderedNames(from, to) {
		args = append(args, name, strings.Repeat("v", orderedValueBytes))
	}
	c.must(args...)
}

// checkEvictions waits until the cache is within its limit, and checks that it has kept nearly all keys in use.
func (c *orderedCache) checkEvictions() error {
	err := eventually("the cache stays above its limit", func() error {
		if keys := c.must("DBSIZE"); keys > orderedKeys*11/10 {
			return fmt.Errorf("it has %d keys", keys)
		}
		return nil
	})
	kept := c.must(append([]string{"EXISTS"}, orderedNames(0, orderedUsedKeys)...)...)
	if err = cmp.Or(c.err, err); err == nil && kept < orderedUsedKeys*9/10 {
		err = fmt.Errorf("only %d of the %d keys in use are left", kept, orderedUsedKeys)
	}
	return err
}
