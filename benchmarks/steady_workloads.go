package main

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"time"
)

const (
	// cacheKeySpace is the number of keys that clients ask for, over the number that fit.
	cacheKeySpace = 100
	// cachePrefill is the share of maxdisk that is written as keys and values before a run. With the store's overhead, it exceeds maxdisk.
	cachePrefill = 0.9
	longTTL      = time.Hour
)

// traffic generates the requests of a steady-state workload.
type traffic interface {
	// prefill returns the phases that bring an empty server close to the steady state.
	prefill() []phase
	next(c *loadConn, due time.Time)
	answered(r sentRequest, status replyStatus)
	// turnovers returns the amount of data written since the prefill, over the amount that the server should hold.
	turnovers() float64
}

// countedPhase calls next n times, as fast as the server replies.
func countedPhase(n int, next func(c *loadConn, i int)) phase {
	i := 0
	return phase{next: func(c *loadConn, _ time.Time) { next(c, i); i++ }, finished: func(time.Duration) bool { return i >= n }}
}

// stringWriter encodes GETs and SETs of incompressible values.
type stringWriter struct {
	minSize, maxSize int
	random           *rand.Rand
	key, value       []byte
}

func newStringWriter(minSize, maxSize int) stringWriter {
	return stringWriter{minSize, maxSize, rand.New(rand.NewPCG(1, 2)), keyOf(0), make([]byte, maxSize+8)}
}

// meanSize returns the mean size of a key with its value.
func (w *stringWriter) meanSize() int { return diskKeySize + (w.minSize+w.maxSize)/2 }

func (w *stringWriter) get(c *loadConn, key int) {
	putDigits(w.key[len(w.key)-numberDigits:], key)
	c.out = appendCommand(c.out, []byte("GET"), w.key)
	c.expect(false, key)
}

func (w *stringWriter) set(c *loadConn, key int, ttl time.Duration) {
	size := w.minSize + int(uint64(key)*0x9e3779b97f4a7c15>>33)%(w.maxSize-w.minSize+1)
	putDigits(w.key[len(w.key)-numberDigits:], key)
	randomize(w.random, w.value[:(size+7)&^7])
	var digits [20]byte
	c.out = appendCommand(c.out, []byte("SET"), w.key, w.value[:size], []byte("PX"), strconv.AppendInt(digits[:0], max(ttl.Milliseconds(), 1), 10))
	c.expect(true, key)
}

// cacheTraffic is a look-aside cache: GETs with a Zipf distribution, and a SET after each miss. The SET takes the next slot in the
// schedule. With insertsOnly, each request sets a new key.
type cacheTraffic struct {
	stringWriter
	insertsOnly bool
	capacity    int // keys of the prefill
	keyRandom   *rand.Rand
	missed      []int
	sets        int

	trace []int  // the keys of the prefill, and then of the answered GETs
	hits  []bool // of the answered GETs
}

func newCacheTraffic(w stringWriter, maxdisk int, insertsOnly bool) *cacheTraffic {
	return &cacheTraffic{stringWriter: w, insertsOnly: insertsOnly, capacity: int(cachePrefill * float64(maxdisk/w.meanSize())),
		keyRandom: rand.New(rand.NewPCG(3, 4))}
}

func (t *cacheTraffic) drawKey() int { return zipfKey(t.keyRandom.Float64(), cacheKeySpace*t.capacity) }

// prefill writes the keys that an LRU cache would hold after a long run, the least recently used first. Draws are independent, so a
// sequence of them can be read as the past in reverse.
func (t *cacheTraffic) prefill() []phase {
	if t.insertsOnly {
		return []phase{countedPhase(t.capacity, func(c *loadConn, i int) { t.set(c, i, longTTL) })}
	}
	seen := make([]uint64, cacheKeySpace*t.capacity/64+1)
	for len(t.trace) < t.capacity {
		if key := t.drawKey(); seen[key/64]&(1<<(key%64)) == 0 {
			seen[key/64] |= 1 << (key % 64)
			t.trace = append(t.trace, key)
		}
	}
	slices.Reverse(t.trace)
	return []phase{countedPhase(t.capacity, func(c *loadConn, i int) { t.set(c, t.trace[i], longTTL) })}
}

func (t *cacheTraffic) next(c *loadConn, _ time.Time) {
	switch {
	case t.insertsOnly:
		t.set(c, t.capacity+t.sets, longTTL)
	case len(t.missed) > 0:
		t.set(c, t.missed[0], longTTL)
		t.missed = t.missed[1:]
	default:
		t.get(c, t.drawKey())
		return
	}
	t.sets++
}

func (t *cacheTraffic) answered(r sentRequest, status replyStatus) {
	if r.write || status == replyError {
		return
	}
	t.trace, t.hits = append(t.trace, r.key), append(t.hits, status == replyOK)
	if status == replyMiss {
		t.missed = append(t.missed, r.key)
	}
}

func (t *cacheTraffic) turnovers() float64 { return float64(t.sets) / float64(t.capacity) }

// hitRatios returns the percentage of hits in the second half of the GETs: the server's, and that of exact LRU with room for keys.
func (t *cacheTraffic) hitRatios(keys int) (server, exact float64) {
	counted := t.hits[len(t.hits)/2:]
	for _, hit := range counted {
		if hit {
			server++
		}
	}
	exact = float64(simulateLRU(t.trace, keys, len(t.trace)-len(counted)))
	return 100 * server / float64(len(counted)), 100 * exact / float64(len(counted))
}

// simulateLRU returns the number of hits in trace[countFrom:] of an LRU cache with the given capacity.
func simulateLRU(trace []int, capacity, countFrom int) (hits int) {
	lastUse := make(map[int]int32, capacity+1)
	superseded := make([]bool, len(trace))
	oldest := 0
	for i, key := range trace {
		if previous, ok := lastUse[key]; ok {
			superseded[previous] = true
			if i >= countFrom {
				hits++
			}
		}
		lastUse[key] = int32(i)
		for ; len(lastUse) > capacity; oldest++ {
			if !superseded[oldest] {
				delete(lastUse, trace[oldest])
			}
		}
	}
	return hits
}

// churnTraffic inserts new keys that expire one TTL after their scheduled time.
type churnTraffic struct {
	stringWriter
	rate      float64
	ttl       time.Duration
	origin    time.Time
	prefilled int
	deadlines []time.Duration // since origin, by key; ascending
	acks      []time.Duration // since origin; ascending
}

// prefill catches up with a schedule that began one TTL ago, so that keys expire at the steady rate from the start. It gives up
// after twice the live keys.
func (t *churnTraffic) prefill() []phase {
	t.origin = time.Now()
	deadline := func() time.Duration { return time.Duration(float64(t.prefilled) / t.rate * float64(time.Second)) }
	return []phase{{
		next:     func(c *loadConn, _ time.Time) { t.insert(c, deadline()); t.prefilled++ },
		answered: t.answered,
		finished: func(elapsed time.Duration) bool { return deadline() >= t.ttl+min(elapsed, t.ttl) },
	}}
}

func (t *churnTraffic) insert(c *loadConn, deadline time.Duration) {
	t.set(c, len(t.deadlines), deadline-time.Since(t.origin))
	t.deadlines = append(t.deadlines, deadline)
}

func (t *churnTraffic) next(c *loadConn, due time.Time) { t.insert(c, due.Sub(t.origin)+t.ttl) }

func (t *churnTraffic) answered(sentRequest, replyStatus) {
	t.acks = append(t.acks, time.Since(t.origin))
}

func (t *churnTraffic) turnovers() float64 {
	return float64(len(t.deadlines)-t.prefilled) / (t.rate * t.ttl.Seconds())
}

// liveKeys returns the number of keys that had been acknowledged and had not expired at a point in time.
func (t *churnTraffic) liveKeys(at time.Time) int {
	written, _ := slices.BinarySearch(t.acks, at.Sub(t.origin))
	expired, _ := slices.BinarySearch(t.deadlines, at.Sub(t.origin))
	return max(written-expired, 0)
}
