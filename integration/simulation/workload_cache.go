package simulation

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/integration/history"
	"github.com/larder-db/larder/integration/nodes"
)

// The cache workload is part of every run. It rewrites a fixed set of keys, and reads each key first. Each key has one
// client, which therefore knows the key's possible versions, and requires a cause if the key is missing.
//
// The slots are divided into blocks that hold equal amounts of data. If the database has a limit, migrations move whole
// blocks. Every shard then fills its share of the limit to the same degree, whichever slots it has.

const (
	blockCount    = 8
	slotsPerBlock = keyspace.SlotCount / blockCount

	cacheInterval  = 300 * time.Millisecond // between the batches of one client
	cacheBatchKeys = 8
	deleteOneIn    = 25

	absent = 0 // the version of a key that does not exist
)

// cachedKey is a client's model of a key.
type cachedKey struct {
	name string
	kind *keyKind

	version     int       // as last read or acknowledged
	writtenAt   time.Time // when the write of that version was sent
	knownAt     time.Time // when that version was acknowledged, or first read
	readAt      time.Time // when the latest read was sent
	lastVersion int       // the highest that was sent
	// unknown has the send times of the writes whose outcome is unknown, by version. They may take effect at any time.
	unknown map[int]time.Time

	surplus         bool // rewrite deletes it
	verifiedVersion int
}

// value returns the value of a version, which starts with the version and does not compress on its own.
func (k *cachedKey) value(version int) string {
	var seed [32]byte
	prefix := strconv.Itoa(version) + ":"
	copy(seed[:], prefix+k.name)
	tail := make([]byte, max(k.kind.valueBytes-len(prefix), 0))
	_, _ = rand.NewChaCha8(seed).Read(tail) // it never fails
	if k.kind.similar {
		const phrases, phraseBytes = 12, 100
		for phrase := range slices.Chunk(tail, phraseBytes) {
			_, _ = rand.NewChaCha8([32]byte{phrase[0] % phrases}).Read(phrase)
		}
	}
	return prefix + string(tail)
}

// versionIn returns the version that the reply to a read shows.
func (k *cachedKey) versionIn(reply nodes.Reply) (int, error) {
	if k.kind.value != nil {
		reply = k.kind.value(reply)
	}
	if reply.Nil {
		return absent, nil
	}
	if k.kind.valueless {
		return 1, nil
	}
	text, _, _ := strings.Cut(reply.Text, ":")
	if version, err := strconv.Atoi(text); err == nil && reply.Text == k.value(version) {
		return version, nil
	}
	return 0, fmt.Errorf("%s has the value %.40q, which no client has written", k.name, reply.Text)
}

// ackedWrite is an acknowledged write of a value that occurs nowhere else.
type ackedWrite struct {
	value       string
	sent, acked time.Time
}

// cache is the cache workload.
type cache struct {
	owner  *Run
	db     int
	blocks [blockCount][]*cachedKey

	// keptBulkKeys, unless it is nil, is the number of bulk keys that the clients maintain in each block.
	keptBulkKeys  atomic.Pointer[int]
	refusedWrites atomic.Int64 // with OOM

	mu       sync.Mutex
	sessions []ackedWrite // in the order of their acknowledgements
	purges   []*purge
}

func newCache(r *Run) *cache {
	c, kinds := &cache{owner: r}, []*keyKind{&stringKeys, &sessionKeys}
	for _, f := range r.Features.list() {
		if f.keys != nil {
			kinds = append(kinds, f.keys)
		}
	}
	if r.Features.hasAny("maxdisk", "no-overflow") {
		kinds = append(kinds, &bulkKeys)
	}
	if r.Features["histories"] && !r.Features["shards"] {
		c.db = 1
	}
	for _, kind := range kinds {
		var counts [blockCount]int
		for i, left := 1000, kind.perBlock*blockCount; left > 0; i++ {
			name := kind.prefix + strconv.Itoa(i)
			if block := keyspace.Slot([]byte(name)) / slotsPerBlock; counts[block] < kind.perBlock {
				c.blocks[block] = append(c.blocks[block], &cachedKey{name: name, kind: kind, unknown: map[int]time.Time{}})
				counts[block], left = counts[block]+1, left-1
			}
		}
	}
	return c
}

func (c *cache) keys() []*cachedKey { return slices.Concat(c.blocks[:]...) }

// maxBytes returns an upper bound on the size of all keys.
func (c *cache) maxBytes() (total int) {
	for _, k := range c.keys() {
		_, high := k.kind.sizeBounds(k.name)
		total += high
	}
	return total
}

// isIndexed reports whether the cache's documents have a search index. The histories bring their own.
func (c *cache) isIndexed() bool { return c.owner.Features["search"] && !c.owner.Features["histories"] }

const cacheIndex = "cache"

func (c *cache) setup() error {
	if !c.isIndexed() {
		return nil
	}
	client := c.owner.source.newClient(c.db)
	defer client.close()
	_, err := client.do("FT.CREATE", cacheIndex, "PREFIX", "1", documentKeys.prefix, "SCHEMA", "version", "NUMERIC")
	return err
}

func (c *cache) run(stop <-chan struct{}) {
	var clients sync.WaitGroup
	for block := range c.blocks {
		clients.Go(func() { c.runBlock(block, stop) })
	}
	clients.Wait()
}

// runBlock rewrites the keys of a block in turn. Bulk keys are rewritten less often, because they are costly.
func (c *cache) runBlock(block int, stop <-chan struct{}) {
	client, rng := c.owner.source.newClient(c.db), newRand(c.owner.Seed, fmt.Sprint("block", block))
	defer client.close()
	client.node = block % len(client.Members)
	small, bulk := splitBulk(c.blocks[block])
	rng.Shuffle(len(small), func(i, j int) { small[i], small[j] = small[j], small[i] })
	time.Sleep(cacheInterval * time.Duration(block) / blockCount)
	batches, bulkWrites := 0, 0
	every(cacheInterval, stop, func() {
		var batch []*cachedKey
		for i := range cacheBatchKeys {
			batch = append(batch, small[(batches*cacheBatchKeys+i)%len(small)])
		}
		if batches++; c.keepBulkKeys(client, bulk, batches) {
			bulkWrites = max(bulkWrites, len(bulk))
		} else if len(bulk) > 0 && (bulkWrites < len(bulk) || batches%4 == 0) {
			batch, bulkWrites = append(batch, bulk[bulkWrites%len(bulk)]), bulkWrites+1
		}
		if errs := c.rewrite(client, batch, rng); hasCode(errs[0], "MOVED") {
			c.rewrite(client, batch, rng)
		}
	})
}

// keepBulkKeys brings two bulk keys of a block in line with keptBulkKeys, and reports whether that is set. It writes only the keys
// that are missing, because overwrites create garbage. An evicted key returns early in a changeWindow, so the cache has stopped growing
// after one without evictions.
func (c *cache) keepBulkKeys(client *client, bulk []*cachedKey, turn int) bool {
	keep := c.keptBulkKeys.Load()
	if keep == nil {
		return false
	}
	kept, surplus := bulk[turn%*keep], bulk[*keep+turn%(len(bulk)-*keep)]
	batch := []*cachedKey{surplus}
	if reply, err := client.do("EXISTS", kept.name); err != nil || reply.Text == "0" {
		batch = append(batch, kept)
	}
	surplus.surplus = true
	c.rewrite(client, batch, nil)
	surplus.surplus = false
	return true
}

// rewritePeriod returns the time in which the clients of a healthy cluster rewrite all keys except the bulk keys.
func (c *cache) rewritePeriod() time.Duration {
	small, _ := splitBulk(c.blocks[0])
	return time.Duration(len(small)/cacheBatchKeys+1) * cacheInterval
}

func splitBulk(keys []*cachedKey) (small, bulk []*cachedKey) {
	for _, k := range keys {
		if k.kind == &bulkKeys {
			bulk = append(bulk, k)
		} else {
			small = append(small, k)
		}
	}
	return small, bulk
}

// rewrite reads and then writes each key, in one pipeline, and returns the errors of the writes. Unless rng is nil, some
// keys are deleted instead.
func (c *cache) rewrite(client *client, keys []*cachedKey, rng *rand.Rand) (writeErrs []error) {
	var commands [][]string
	versions := make([]int, len(keys))
	for i, k := range keys {
		write := []string{"DEL", k.name}
		if !k.surplus && (rng == nil || rng.IntN(deleteOneIn) > 0) {
			if k.lastVersion++; k.kind.valueless {
				k.lastVersion = 1
			}
			versions[i], write = k.lastVersion, k.kind.write(k.name, k.value(k.lastVersion))
		}
		commands, k.readAt = append(commands, k.kind.read(k.name), write), time.Now()
	}
	sent := time.Now()
	replies, errs := client.pipeline(commands...)
	for i, k := range keys {
		if c.owner.outcomeOf(commands[2*i], errs[2*i]) == history.OK {
			c.observe(k, replies[2*i])
		}
		switch c.owner.outcomeOf(commands[2*i+1], errs[2*i+1]) {
		case history.OK:
			k.version, k.writtenAt, k.knownAt = versions[i], sent, time.Now()
			if k.kind == &sessionKeys && k.version != absent {
				c.mu.Lock()
				c.sessions = append(c.sessions, ackedWrite{commands[2*i+1][2], sent, time.Now()})
				c.mu.Unlock()
			}
		case history.Unknown:
			if _, earlier := k.unknown[versions[i]]; !earlier {
				k.unknown[versions[i]] = sent
			}
		}
		if hasCode(errs[2*i+1], "OOM") {
			c.refusedWrites.Add(1)
		}
		writeErrs = append(writeErrs, errs[2*i+1])
	}
	return writeErrs
}

// observe checks the reply to a read of a key.
func (c *cache) observe(k *cachedKey, reply nodes.Reply) {
	version, err := k.versionIn(reply)
	sent, wasUnknown := k.unknown[version]
	switch {
	case err != nil:
		c.owner.history.AddAnomaly("%v", err)
		return
	case version == k.version:
		if _, purged := c.purgeOutcome(k); purged && version != absent {
			c.owner.history.AddAnomaly("%s still has version %d after a complete purge", k.name, version)
		}
		return
	case wasUnknown:
		k.writtenAt = sent
	case version != absent:
		c.owner.history.AddAnomaly("%s has version %d, want %d: that write was rejected or overwritten", k.name, version, k.version)
	default:
		c.checkCause(k)
	}
	k.version, k.knownAt = version, time.Now()
}

// checkCause records an anomaly unless a missing key may have expired, or been purged or evicted.
func (c *cache) checkCause(k *cachedKey) {
	s := c.owner.settings
	possible := s.since(k.writtenAt.Add(-settingsDelay))
	purged, _ := c.purgeOutcome(k)
	if purged || k.kind.expires || slices.ContainsFunc(possible, func(d dbSettings) bool { return s.allowsEviction(d, k.kind, k.writtenAt) }) {
		return
	}
	c.owner.history.AddAnomaly("%s has disappeared without a cause since its write at %v; the database has at most %d bytes, the settings %v and the default policy %s",
		k.name, k.writtenAt.Sub(c.owner.history.Start()).Round(time.Millisecond), c.maxBytes(), possible, s.nodePolicy)
}

// readAll reads all keys of a healthy cluster, and passes the replies to visit.
func (c *cache) readAll(from *Cluster, visit func(*cachedKey, nodes.Reply)) error {
	client := from.newClient(c.db)
	defer client.close()
	for _, keys := range c.blocks {
		var commands [][]string
		for _, k := range keys {
			commands, k.readAt = append(commands, k.kind.read(k.name)), time.Now()
		}
		replies, errs := client.pipeline(commands...)
		for i, k := range keys {
			if errs[i] != nil {
				if replies[i], errs[i] = client.retry(commands[i]...); errs[i] != nil {
					return errs[i]
				}
			}
			visit(k, replies[i])
		}
	}
	return nil
}

func (c *cache) verify() error {
	return eventually("the cache is inconsistent", func() error {
		if err := c.readAll(c.owner.source, c.observe); err != nil {
			return err
		}
		versions := map[*cachedKey]int{}
		for _, k := range c.keys() {
			if k.verifiedVersion, versions[k] = k.version, k.version; k.kind.expires && k.version != absent {
				return fmt.Errorf("%s has not expired", k.name)
			}
		}
		return c.checkSearch(c.owner.source, versions)
	})
}

// checkSearch compares a search with the versions of the documents. An eviction in between makes it fail.
func (c *cache) checkSearch(in *Cluster, versions map[*cachedKey]int) error {
	if !c.isIndexed() {
		return nil
	}
	client := in.newClient(c.db)
	defer client.close()
	for _, minVersion := range []int{1, c.blocks[0][0].lastVersion} {
		reply, err := client.do("FT.SEARCH", cacheIndex, fmt.Sprintf("@version:[%d +inf]", minVersion), "NOCONTENT", "LIMIT", "0", "1000")
		if err != nil {
			return err
		}
		var got, want []string
		for _, hit := range reply.Elements[1:] {
			got = append(got, hit.Text)
		}
		for k, version := range versions {
			if k.kind == &documentKeys && version >= minVersion {
				want = append(want, k.name)
			}
		}
		slices.Sort(got)
		if slices.Sort(want); !slices.Equal(got, want) {
			return fmt.Errorf("the search for versions from %d finds %v, want %v", minVersion, got, want)
		}
	}
	return nil
}

// verifyCopy accepts the eviction of some keys, because a cache at its limit may be counted differently in the copy.
func (c *cache) verifyCopy(in *Cluster) error {
	s := c.owner.settings
	return eventually("the cache differs from the source's", func() error {
		var errs []error
		versions, existed, evicted := map[*cachedKey]int{}, 0, 0
		err := c.readAll(in, func(k *cachedKey, reply nodes.Reply) {
			version, err := k.versionIn(reply)
			if versions[k] = version; k.verifiedVersion != absent {
				existed++
			}
			if version == absent && k.verifiedVersion != absent && s.allowsEviction(s.verified, k.kind, k.writtenAt) {
				evicted++
			} else if err != nil || version != k.verifiedVersion {
				errs = append(errs, errors.Join(err, fmt.Errorf("%s has version %d, want %d", k.name, version, k.verifiedVersion)))
			}
		})
		if evicted > existed/4 && !s.hasNodeLimit() && !c.owner.Features["feeds"] {
			errs = append(errs, fmt.Errorf("%d of %d keys were evicted", evicted, existed))
		}
		if err = errors.Join(append(errs[:min(len(errs), 3)], err)...); err != nil {
			return err
		}
		return c.checkSearch(in, versions)
	})
}
