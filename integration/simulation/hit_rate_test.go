package simulation

import (
	"container/heap"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
)

// exactCache is an LRU or LFU cache that knows the order and the number of all uses of its keys. It implements heap.Interface, with
// the next victim first.
type exactCache struct {
	byFrequency  bool
	limit, bytes int64
	clock        int
	byName       map[string]*exactEntry
	entries      []*exactEntry
}

type exactEntry struct {
	name                 string
	bytes                int64
	lastUse, uses, index int
}

func (c *exactCache) Len() int { return len(c.entries) }

func (c *exactCache) Less(i, j int) bool {
	a, b := c.entries[i], c.entries[j]
	if c.byFrequency && a.uses != b.uses {
		return a.uses < b.uses
	}
	return a.lastUse < b.lastUse
}

func (c *exactCache) Swap(i, j int) {
	c.entries[i], c.entries[j] = c.entries[j], c.entries[i]
	c.entries[i].index, c.entries[j].index = i, j
}

func (c *exactCache) Push(x any) {
	e := x.(*exactEntry)
	e.index = len(c.entries)
	c.entries = append(c.entries, e)
}

func (c *exactCache) Pop() any {
	last := c.entries[len(c.entries)-1]
	c.entries = c.entries[:len(c.entries)-1]
	return last
}

// read reports whether the cache has a key, and adds the key otherwise.
func (c *exactCache) read(name string, valueBytes int) (hit bool) {
	c.clock++
	if e := c.byName[name]; e != nil {
		e.lastUse, e.uses = c.clock, e.uses+1
		heap.Fix(c, e.index)
		return true
	}
	e := &exactEntry{name: name, bytes: front.DataBytes(len(name), valueBytes, 0), lastUse: c.clock}
	for c.bytes += e.bytes; c.bytes > c.limit; {
		victim := heap.Pop(c).(*exactEntry)
		c.bytes -= victim.bytes
		delete(c.byName, victim.name)
	}
	c.byName[name] = e
	heap.Push(c, e)
	return false
}

// A trace returns the number of the next key that an application reads.
type trace func() int

// traces create the traces for a cache of about the given number of keys.
var traces = map[string]func(rng *rand.Rand, keys int) trace{
	"zipf": func(rng *rand.Rand, keys int) trace {
		zipf := rand.NewZipf(rng, 1.01, float64(keys)/50, uint64(20*keys))
		return func() int { return int(zipf.Uint64()) }
	},
	// New keys are popular, and their popularity decays.
	"news": func(rng *rand.Rand, keys int) trace {
		reads := 0
		return func() int {
			reads++
			return reads/8 - int(rng.ExpFloat64()*float64(keys)/2)
		}
	},
	// A crawler reads each of its keys once, beside clients that choose evenly among theirs.
	"crawler": func(rng *rand.Rand, keys int) trace {
		crawled := 0
		return func() int {
			if rng.IntN(5) > 0 {
				return rng.IntN(keys)
			}
			crawled--
			return crawled
		}
	},
}

// cacheLoad describes a cache in database 0, and its application.
type cacheLoad struct {
	trace      string
	keys       int // for which the trace is made
	valueBytes int // on average
	policy     string
	limit      int64 // 0 for the size of the keys
	noOverflow bool
}

const (
	replayInterval = 250 * time.Millisecond
	// replayTurnover is the time in which a replay reads as many keys as its trace is made for.
	replayTurnover = 20 * time.Second
)

// cacheReplay reads the keys of a trace and stores the missing ones, in a cluster and in exact caches of the same size.
type cacheReplay struct {
	cacheLoad
	region *region
	client *client
	next   trace
	exact  [2]exactCache // by recency, and by frequency
}

func (r *region) newCacheReplay(l cacheLoad) *cacheReplay {
	if l.limit == 0 {
		l.limit = int64(l.keys * l.valueBytes)
	}
	r.expect("OK", "DB.CONFIG", "0", "MAXBYTES", fmt.Sprint(l.limit), "POLICY", l.policy)
	p := &cacheReplay{cacheLoad: l, region: r, client: r.client(), next: traces[l.trace](rand.New(rand.NewPCG(1, 2)), l.keys)}
	for i := range p.exact {
		p.exact[i] = exactCache{byFrequency: i == 1, limit: l.limit, byName: map[string]*exactEntry{}}
	}
	r.t.Cleanup(p.client.close)
	return p
}

// send repeats a pipeline until all of its commands succeed, and reports which replies are null.
func (p *cacheReplay) send(commands [][]string) (isNull []bool) {
	p.region.await("the cache does not answer", func() bool {
		replies, errs := p.client.pipeline(commands...)
		isNull = isNull[:0]
		for _, reply := range replies {
			isNull = append(isNull, reply.Text == "")
		}
		return !slices.ContainsFunc(errs, func(err error) bool { return err != nil })
	})
	return isNull
}

// run replays the trace for some time, and returns the hit rates of the cluster and of the exact caches, in percent.
func (p *cacheReplay) run(d time.Duration) (rate, lru, lfu float64) {
	var reads, hits float64
	var exactHits [2]float64
	for range d / replayInterval {
		var gets, sets [][]string
		sizes := map[string]int{}
		for range p.keys / int(replayTurnover/replayInterval) {
			key := p.next()
			name := fmt.Sprint("page:", key)
			if sizes[name] > 0 { // it would miss twice
				continue
			}
			sizes[name] = p.valueBytes/2 + int(uint32(key)*2654435761>>8)%p.valueBytes
			gets = append(gets, []string{"GET", name})
			reads++
			for i := range p.exact {
				if p.exact[i].read(name, sizes[name]) {
					exactHits[i]++
				}
			}
		}
		due := time.Now().Add(replayInterval)
		for i, missed := range p.send(gets) {
			if name := gets[i][1]; missed {
				sets = append(sets, []string{"SET", name, strings.Repeat("v", sizes[name])})
			} else {
				hits++
			}
		}
		p.send(sets)
		time.Sleep(time.Until(due))
	}
	return 100 * hits / reads, 100 * exactHits[0] / reads, 100 * exactHits[1] / reads
}

// expectExactRate checks that the hit rate of the next minute is at most two points below that of the exact LRU cache. Under LFU it
// must be higher. It cannot reach that of the exact LFU cache, whose counters do not decay.
func (p *cacheReplay) expectExactRate(when string) {
	t := p.region.t
	t.Helper()
	rate, lru, lfu := p.run(time.Minute)
	t.Logf("%s: %.1f %%; exact LRU %.1f %%, exact LFU %.1f %%", when, rate, lru, lfu)
	want := lru - 2
	if p.policy == "allkeys-lfu" {
		want = lru
	}
	if rate < want {
		t.Errorf("%s, the hit rate is %.1f %%, want at least %.1f %%", when, rate, want)
	}
}

// newCacheRegion starts a cluster whose nodes have the least memory with which data overflows.
func newCacheRegion(t *testing.T, nodes int, directives ...string) *region {
	r := newRegion(t, nodes, 1, append([]string{"--maxmemory", strconv.Itoa(frontOnlyMemory)}, directives...)...)
	r.latency.maxSync = 0
	r.start()
	return r
}

// fillOtherDatabase writes values to database 1, which takes memory from the cache.
func (r *region) fillOtherDatabase(bytes int) {
	const valueBytes = 32 << 10
	c := r.newClient(1)
	defer c.close()
	for i := range bytes / valueBytes {
		_, err := c.retry("SET", fmt.Sprint("object:", i), strings.Repeat("v", valueBytes))
		check(r.t, err)
	}
}

func TestHitRateIsThatOfAnExactCache(t *testing.T) {
	long.Test(t, "replays traces for several minutes each")
	disableRaftDelays(t)
	for name, l := range map[string]cacheLoad{
		"small values":     {trace: "zipf", keys: 6000, valueBytes: 150, policy: "allkeys-lru"},
		"large values":     {trace: "zipf", keys: 3000, valueBytes: 5000, policy: "allkeys-lru"},
		"news":             {trace: "news", keys: 3000, valueBytes: 5000, policy: "allkeys-lru"},
		"small values LFU": {trace: "zipf", keys: 6000, valueBytes: 150, policy: "allkeys-lfu"},
		"large values LFU": {trace: "zipf", keys: 3000, valueBytes: 5000, policy: "allkeys-lfu"},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := newCacheRegion(t, 1)
				p := r.newCacheReplay(l)
				p.run(4 * replayTurnover)
				p.expectExactRate("alone")
				r.fillOtherDatabase(2 * frontOnlyMemory)
				p.expectExactRate("beside a larger database")
			})
		})
	}
}

func TestHitRateSurvivesFailoversRestartsAndMoves(t *testing.T) {
	long.Test(t, "replays traces for ten minutes each")
	disableRaftDelays(t)
	for name, l := range map[string]cacheLoad{
		"in memory":         {trace: "zipf", keys: 3000, valueBytes: 150, policy: "allkeys-lru"},
		"no overflow":       {trace: "zipf", keys: 3000, valueBytes: 150, policy: "allkeys-lru", noOverflow: true},
		"news":              {trace: "news", keys: 3000, valueBytes: 4000, policy: "allkeys-lru"},
		"beyond memory":     {trace: "zipf", keys: 3000, valueBytes: 4000, policy: "allkeys-lru"},
		"beyond memory LFU": {trace: "zipf", keys: 3000, valueBytes: 4000, policy: "allkeys-lfu"},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := newCacheRegion(t, 3, "--replace-after", "0", "--overflow", map[bool]string{false: "yes", true: "no"}[l.noOverflow])
				p := r.newCacheReplay(l)
				p.run(4 * replayTurnover)
				p.expectExactRate("at first")

				returned := r.leader()
				returned.Kill()
				p.expectExactRate("after a failover")

				r.start()
				p.run(5 * time.Second)
				r.appoint(1, returned)
				p.expectExactRate("under a leader that was away")

				for _, n := range r.Members {
					n.Stop()
				}
				r.start()
				p.expectExactRate("after a restart")

				r.kill()
				r.start()
				p.expectExactRate("after a crash")

				move := admin.MoveDatabasesRequest{PlacementRequest: admin.PlacementRequest{Databases: keyspace.DatabasesOf(0), Force: true}}
				r.call(http.MethodPost, "/v1/placement/move", move, nil)
				r.awaitReshard(2)
				p.expectExactRate("after a move")
			})
		})
	}
}

// The predicted hit rates are within three points of those of caches that have half and twice the limit.
func TestPredictedHitRatesMatchRealRuns(t *testing.T) {
	long.Test(t, "replays three traces at three sizes")
	disableRaftDelays(t)
	for name := range traces {
		t.Run(name, func(t *testing.T) {
			measure := func(factor float64) (rate float64, stats string) {
				simulate(t, func(t *testing.T) {
					r, l := newCacheRegion(t, 1), cacheLoad{trace: name, keys: 2500, valueBytes: 4000, policy: "allkeys-lru"}
					l.limit = int64(factor * float64(l.keys*l.valueBytes))
					p := r.newCacheReplay(l)
					p.run(10 * replayTurnover)
					r.expect("OK", "CONFIG", "RESETSTAT")
					rate, _, _ = p.run(time.Minute)
					stats = r.info("dbstat_0")
				})
				return rate, stats
			}
			_, stats := measure(1)
			for part, factor := range map[string]float64{"hit_rate_at_half": 0.5, "hit_rate_at_double": 2} {
				_, text, _ := strings.Cut(stats, part+"=")
				text, _, _ = strings.Cut(text, ",")
				predicted, err := strconv.ParseFloat(text, 64)
				check(t, err)
				rate, _ := measure(factor)
				t.Logf("%s: %.1f %%, really %.1f %%", part, 100*predicted, rate)
				if math.Abs(100*predicted-rate) > 3 {
					t.Errorf("a real run has %.1f %%, against %s in %s", rate, part, stats)
				}
			}
		})
	}
}

// The status adds up what the nodes have counted, whichever has answered the reads or evicted the keys.
func TestStatusDescribesTheDatabases(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newCacheRegion(t, 3)
		r.fillOtherDatabase(64 << 10)
		p := r.newCacheReplay(cacheLoad{trace: "news", keys: 800, valueBytes: 150, policy: "allkeys-lru"})
		var rate float64
		for node := range r.Members {
			p.client.node = node
			own, _, _ := p.run(replayTurnover)
			rate += own / 300
		}
		time.Sleep(time.Second)
		list := r.status().Databases
		if len(list) != 2 {
			t.Fatalf("the databases are %+v, want two", list)
		}
		cache, other := list[0], list[1]
		evicted := 0
		for _, n := range r.Members {
			evicted += n.count("evicted_keys")
		}
		if cache.MaxBytes != p.limit || cache.Bytes > p.limit || cache.Bytes < p.limit*9/10 || cache.Keys != int64(len(r.keys())) ||
			cache.Policy != "allkeys-lru" || !cache.Backup || evicted == 0 || cache.EvictedKeys != int64(evicted) {
			t.Errorf("the cache is %+v; its nodes have evicted %d keys", cache, evicted)
		}
		if cache.HitRateAtHalf == nil {
			t.Fatalf("the cache has no predictions: %+v", cache)
		}
		if half, now, double := *cache.HitRateAtHalf, *cache.HitRate, *cache.HitRateAtDouble; math.Abs(now-rate) > 0.005 || half >= now || double <= now {
			t.Errorf("the hit rates are %.3f, %.3f and %.3f; the client has had %.3f", half, now, double, rate)
		}
		if other.DB != 1 || other.Keys != 2 || other.Policy != "noeviction" || other.HitRate != nil {
			t.Errorf("the other database is %+v", other)
		}
	})
}

func TestEvictionOrderInTheSwarm(t *testing.T) {
	requireSimulatedLocks(t)
	for seed, features := range []string{"eviction-order", "eviction-order db-limit forwarding", "prefixes shards migrate kill"} {
		runSeed(t, &Run{Seed: uint64(seed), MinDuration: 6 * time.Second, CopyObservation: 2 * time.Second}, "only "+features)
	}
}
