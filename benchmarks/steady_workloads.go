package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

const (
	// cacheKeySpace is the number of keys that clients ask for, over the number that fit.
	cacheKeySpace = 100
	// cachePrefill is the share of maxdisk that is written as keys and values before a run. With the store's overhead, it exceeds maxdisk.
	cachePrefill = 0.9
	longTTL      = time.Hour

	sessionFields    = 6
	sessionValueSize = 32
	queueEntrySize   = 200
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
	protocol         cacheProtocol
	minSize, maxSize int
	random           *rand.Rand
	key, value       []byte
}

func newStringWriter(protocol cacheProtocol, minSize, maxSize int) stringWriter {
	return stringWriter{protocol, minSize, maxSize, rand.New(rand.NewPCG(1, 2)), keyOf(0), make([]byte, maxSize+8)}
}

// meanSize returns the mean size of a key with its value.
func (w *stringWriter) meanSize() int { return diskKeySize + (w.minSize+w.maxSize)/2 }

func (w *stringWriter) get(c *loadConn, key int) {
	putDigits(w.key[len(w.key)-numberDigits:], key)
	c.out = w.protocol.appendGet(c.out, w.key)
	c.expect(false, key)
}

func (w *stringWriter) set(c *loadConn, key int, ttl time.Duration) {
	size := w.minSize + int(uint64(key)*0x9e3779b97f4a7c15>>33)%(w.maxSize-w.minSize+1)
	putDigits(w.key[len(w.key)-numberDigits:], key)
	randomize(w.random, w.value[:(size+7)&^7])
	c.out = w.protocol.appendSet(c.out, w.key, w.value[:size], ttl)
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

// commandTraffic repeats a sequence of steps.
type commandTraffic struct {
	random   *rand.Rand
	setup    []phase
	steps    [][]trafficCommand // the commands of a step are pipelined, and have the same key number
	drawKey  func() int
	dataSize int // in steps
	done     int
}

type trafficCommand struct {
	*template
	write bool
}

func (t *commandTraffic) command(text string, valueSize int, write bool) trafficCommand {
	return trafficCommand{newTemplate(text, valueSize, t.random), write}
}

func (t *commandTraffic) send(c *loadConn, key int, commands ...trafficCommand) {
	for _, command := range commands {
		c.out = command.appendRequest(c.out, t.random, func() int { return key })
		c.expect(command.write, key)
	}
}

func (t *commandTraffic) prefill() []phase                  { return t.setup }
func (t *commandTraffic) answered(sentRequest, replyStatus) {}
func (t *commandTraffic) turnovers() float64                { return float64(t.done) / float64(t.dataSize) }

func (t *commandTraffic) next(c *loadConn, _ time.Time) {
	t.send(c, t.drawKey(), t.steps[t.done%len(t.steps)]...)
	t.done++
}

// newSessionTraffic reads a small hash, changes one field and renews its TTL. Sessions are drawn with a Zipf distribution.
func newSessionTraffic(dataBytes int) *commandTraffic {
	sessions := dataBytes / (len("session:") + numberDigits + sessionFields*(len("field0")+sessionValueSize))
	t := &commandTraffic{random: rand.New(rand.NewPCG(1, 2)), dataSize: sessions}
	t.drawKey = func() int { return zipfKey(t.random.Float64(), sessions) }
	expire := t.command(fmt.Sprint("EXPIRE session:# ", longTTL.Seconds()), 0, true)
	create := [][]byte{[]byte("HSET"), []byte("session:" + strings.Repeat("0", numberDigits))}
	for i := range sessionFields {
		create = append(create, fmt.Append(nil, "field", i), make([]byte, sessionValueSize))
		t.steps = append(t.steps, []trafficCommand{t.command("HGETALL session:#", 0, false),
			t.command(fmt.Sprintf("HSET session:# field%d VALUE", i), sessionValueSize, true), expire})
	}
	t.setup = []phase{countedPhase(sessions, func(c *loadConn, session int) {
		putDigits(create[1][len("session:"):], session)
		for i := 3; i < len(create); i += 2 {
			randomize(t.random, create[i])
		}
		c.out = appendCommand(c.out, create...)
		c.expect(true, session)
		t.send(c, session, expire)
	})}
	return t
}

// newQueueTraffic adds entries to a list and to a stream, and consumes their oldest entries at the same rate.
func newQueueTraffic(dataBytes int) *commandTraffic {
	backlog := dataBytes / 2 / queueEntrySize
	t := &commandTraffic{random: rand.New(rand.NewPCG(1, 2)), drawKey: func() int { return 0 }, dataSize: 4 * backlog}
	push := t.command("RPUSH jobs VALUE", queueEntrySize, true)
	add := t.command(fmt.Sprintf("XADD events MAXLEN %d * body VALUE", backlog+backlog/100), queueEntrySize, true)
	push.freshBytes, add.freshBytes = queueEntrySize, queueEntrySize
	t.steps = [][]trafficCommand{{push}, {t.command("LPOP jobs", 0, true)},
		{add}, {t.command("XREADGROUP GROUP workers worker COUNT 1 NOACK STREAMS events >", 0, true)}}
	t.setup = []phase{
		countedPhase(1, func(c *loadConn, _ int) { t.send(c, 0, t.command("XGROUP CREATE events workers 0 MKSTREAM", 0, true)) }),
		countedPhase(backlog, func(c *loadConn, _ int) { t.send(c, 0, push, add) }),
	}
	return t
}
