package main

import (
	"bufio"
	"bytes"
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"strconv"
	"strings"
)

// The eviction benchmark compares the hit ratios of Larder and redis-server as look-aside caches of a much larger data set. Keys are
// requested with a Zipf distribution, and set after a miss.
//
// The servers fit different numbers of keys into the same maxmemory, so they are given equal capacity in keys. Larder has a fixed
// maxmemory, and redis-server gets the maxmemory at which it holds Larder's average number of keys. The first part of the trace is a
// warm-up and is not counted.

// evictionPolicies are the policies that are compared.
var evictionPolicies = []string{"allkeys-lru", "allkeys-lfu", "allkeys-random"}

const (
	zipfExponent     = 1.0
	evictionKeySpace = 20  // size of the key space over the cache's capacity
	evictionWarmup   = 0.4 // fraction of the trace that is warm-up
	maxHitRatioGap   = 2   // percentage points by which the hit ratio may trail redis-server's
)

func (b *bench) eviction() error {
	for _, policy := range evictionPolicies {
		if err := b.compareEviction(policy); err != nil {
			return fmt.Errorf("%s: %w", policy, err)
		}
	}
	return nil
}

func (b *bench) compareEviction(policy string) error {
	larder, err := b.startLarder("--appendfsync", "no", "--overflow", "no", "--maxmemory-policy", policy,
		"--maxmemory", strconv.FormatInt(b.sizes.evictionMax, 10))
	defer larder.destroy()
	if err != nil {
		return err
	}
	held, err := b.measureCapacity(larder)
	if err != nil {
		return err
	}
	ours, held, err := b.measureHitRatio(larder, held)
	if err != nil {
		return err
	}
	redis, err := b.startRedis("--appendfsync", "no", "--maxmemory-policy", policy)
	defer redis.destroy()
	if err != nil {
		return err
	}
	if err := b.limitRedis(redis, held); err != nil {
		return err
	}
	theirs, redisHeld, err := b.measureHitRatio(redis, held)
	if err != nil {
		return err
	}
	work := fmt.Sprintf("%s, Zipf %.1f over %s keys, hit ratio", policy, zipfExponent, number(float64(evictionKeySpace*held)))
	b.report.value(work, "%", ours, theirs, 0)
	b.report.atLeast(work+" minus that of redis-server", "points", ours-theirs, -maxHitRatioGap)
	b.report.note("%s: larder held %s keys on average, redis-server %s.", policy, number(float64(held)), number(float64(redisHeld)))
	return nil
}

// measureCapacity sets keys until the server evicts, and returns the number that it holds. It then flushes them.
func (b *bench) measureCapacity(s *server) (held int, err error) {
	const step = 20_000
	for at := 0; ; at += step {
		from := at
		if err := b.fill(s, step, func(i int) []byte { return fmt.Appendf(nil, "fill:%012d", from+i) }, valueBytes); err != nil {
			return 0, err
		}
		if evicted, err := s.info("evicted_keys"); err != nil {
			return 0, err
		} else if evicted > step {
			break
		}
	}
	held, err = s.keys()
	if err != nil {
		return 0, err
	}
	return held, s.await(b.ctx, "FLUSHALL\r\n", "+OK")
}

// limitRedis sets redis-server's maxmemory to the memory that it uses with the given number of keys. Client buffers are negligible
// here.
func (b *bench) limitRedis(s *server, held int) error {
	if err := b.fill(s, held, func(i int) []byte { return fmt.Appendf(nil, "fill:%012d", i) }, valueBytes); err != nil {
		return err
	}
	used, err := s.info("used_memory")
	if err != nil {
		return err
	}
	if err := s.await(b.ctx, "FLUSHALL\r\n", "+OK"); err != nil {
		return err
	}
	return s.await(b.ctx, fmt.Sprintf("CONFIG SET maxmemory %d\r\n", used), "+OK")
}

// measureHitRatio runs the trace, and returns the hit ratio in percent and the average number of keys held. size is the approximate
// capacity.
func (b *bench) measureHitRatio(s *server, size int) (percent float64, held int, err error) {
	keys := evictionKeySpace * size
	trace := newZipf(keys, rand.New(rand.NewPCG(7, uint64(keys))))
	total := b.sizes.evictionGets * size
	warm := int(float64(total) * evictionWarmup)
	conn, err := net.Dial("tcp", s.addr())
	if err != nil {
		return 0, 0, err
	}
	defer conn.Close()
	c := &cacheClient{conn: conn, in: bufio.NewReaderSize(conn, 1<<16), value: make([]byte, valueBytes)}
	const batch = 64
	hits, requests, sum, samples := 0, 0, 0, 0
	for at := 0; at < total && b.ctx.Err() == nil; at += batch {
		got, err := c.getOrSet(trace, batch)
		if err != nil {
			return 0, 0, err
		}
		if at < warm {
			continue
		}
		hits, requests = hits+got, requests+batch
		if at/batch%512 == 0 {
			n, err := s.keys()
			if err != nil {
				return 0, 0, err
			}
			sum, samples = sum+n, samples+1
		}
	}
	return 100 * float64(hits) / float64(max(requests, 1)), sum / max(samples, 1), b.ctx.Err()
}

// cacheClient gets keys, and sets those that are missing.
type cacheClient struct {
	conn       net.Conn
	in         *bufio.Reader
	out, reply []byte
	value      []byte
}

// getOrSet gets n keys in one pipeline, sets the missing ones in another, and returns the number of hits.
func (c *cacheClient) getOrSet(trace *zipf, n int) (hits int, err error) {
	picked := make([]int, n)
	c.out = c.out[:0]
	for i := range picked {
		picked[i] = trace.next()
		c.out = appendCommand(c.out, []byte("GET"), keyOf(picked[i]))
	}
	if _, err := c.conn.Write(c.out); err != nil {
		return 0, err
	}
	c.out = c.out[:0]
	missed := 0
	for _, k := range picked {
		if c.reply, err = readReply(c.in, c.reply[:0]); err != nil {
			return 0, err
		}
		if !bytes.HasPrefix(c.reply, []byte("$-1")) {
			hits++
			continue
		}
		c.out = appendCommand(c.out, []byte("SET"), keyOf(k), c.value)
		missed++
	}
	if _, err := c.conn.Write(c.out); err != nil {
		return 0, err
	}
	for range missed {
		if c.reply, err = readReply(c.in, c.reply[:0]); err != nil {
			return 0, err
		}
		if !bytes.HasPrefix(c.reply, []byte("+OK")) {
			return 0, fmt.Errorf("unexpected reply to SET: %.80q", c.reply)
		}
	}
	return hits, nil
}

// zipf draws keys from 0 to n-1 with probabilities proportional to 1/rank^zipfExponent. A fixed permutation maps ranks to keys.
type zipf struct {
	sums  []float64 // cumulative weights, by rank
	ranks []int
	rng   *rand.Rand
}

func newZipf(n int, rng *rand.Rand) *zipf {
	z := &zipf{sums: make([]float64, n), ranks: rng.Perm(n), rng: rng}
	sum := 0.0
	for i := range n {
		sum += 1 / math.Pow(float64(i+1), zipfExponent)
		z.sums[i] = sum
	}
	return z
}

func (z *zipf) next() int {
	x := z.rng.Float64() * z.sums[len(z.sums)-1]
	low, high := 0, len(z.sums)-1
	for low < high {
		if mid := (low + high) / 2; z.sums[mid] < x {
			low = mid + 1
		} else {
			high = mid
		}
	}
	return z.ranks[low]
}

// info returns an integer field of INFO.
func (s *server) info(name string) (int, error) {
	text, err := s.query("INFO")
	if err != nil {
		return 0, err
	}
	for l := range strings.Lines(text) {
		if value, ok := strings.CutPrefix(strings.TrimSpace(l), name+":"); ok {
			return strconv.Atoi(value)
		}
	}
	return 0, fmt.Errorf("%s: INFO has no %s", s.name, name)
}

// keys returns the result of DBSIZE.
func (s *server) keys() (int, error) {
	text, err := s.query("DBSIZE")
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(strings.TrimSpace(strings.TrimPrefix(text, ":")))
}

// query returns the raw reply to a command without arguments.
func (s *server) query(command string) (string, error) {
	conn, err := net.Dial("tcp", s.addr())
	if err != nil {
		return "", err
	}
	defer conn.Close()
	if _, err := conn.Write(appendCommand(nil, []byte(command))); err != nil {
		return "", err
	}
	reply, err := readReply(bufio.NewReader(conn), nil)
	return string(reply), err
}
