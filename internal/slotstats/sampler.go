package slotstats

import (
	"bytes"
	"time"
)

const (
	// samplesPerSecond is the rate at which a Sampler aims. It bounds the cost at any load. With much fewer, the planner would
	// leave too many slots on a busy node, because it moves those first whose load chance has overestimated.
	samplesPerSecond = 2000
	// maxSamples is the capacity of a Sampler. It covers several intervals between flushes.
	maxSamples  = 512
	maxInterval = 1 << 16
	maxTagBytes = 32
)

// tag is the start of a hash tag or a key. It has no pointers, so that samples allocate nothing.
type tag struct {
	length uint8
	bytes  [maxTagBytes]byte
}

func tagOf(key []byte) (t tag) {
	if _, rest, ok := bytes.Cut(key, []byte("{")); ok {
		if inner, _, ok := bytes.Cut(rest, []byte("}")); ok && len(inner) > 0 {
			key = inner
		}
	}
	t.length = uint8(copy(t.bytes[:], key))
	return t
}

func (t *tag) String() string { return string(t.bytes[:t.length]) }

// location is a slot of a database.
type location struct {
	db   uint16
	slot uint16
}

type sample struct {
	location
	tag     tag
	isWrite bool
	weight  int32 // the number of requests that it stands for
}

// Sampler selects some of an event loop's requests. The zero value is ready, and only one goroutine may use it.
//
// The gaps between samples are random, so a periodic pattern of requests cannot bias them. Each sample counts for its whole gap.
type Sampler struct {
	remaining int32 // requests that precede the next sample
	skipped   int32 // the value of remaining when it was drawn
	interval  int32 // the average gap, minus one
	random    uint64

	requests  int64 // since the last flush
	flushedAt time.Duration
	count     int
	samples   [maxSamples]sample
}

// Due counts a request, and reports whether the caller must pass it to Add or Skip.
func (s *Sampler) Due() bool {
	s.remaining--
	return s.remaining < 0
}

// Add records the request for which Due has returned true. slot is the slot of key.
func (s *Sampler) Add(db int, slot uint16, key []byte, isWrite bool) {
	if s.count == maxSamples {
		s.thin()
	}
	s.samples[s.count] = sample{location{uint16(db), slot}, tagOf(key), isWrite, s.skipped + 1}
	s.count++
	s.Skip()
}

// Skip is Add for a request without keys.
func (s *Sampler) Skip() {
	s.requests += int64(s.skipped) + 1
	s.skipped = int32(s.Draw(int(2*s.interval + 1)))
	s.remaining = s.skipped
}

// thin adapts to a sudden rise of the load. It merges pairs of samples, and doubles the interval.
func (s *Sampler) thin() {
	s.count /= 2
	for i := range s.count {
		weight := s.samples[2*i].weight + s.samples[2*i+1].weight
		s.samples[i] = s.samples[2*i+s.Draw(2)]
		s.samples[i].weight = weight
	}
	s.interval = min(2*s.interval+1, maxInterval)
}

// Draw returns a pseudo-random number below n.
func (s *Sampler) Draw(n int) int {
	s.random = s.random*6364136223846793005 + 1442695040888963407
	return int(s.random >> 32 * uint64(n) >> 32)
}

// Flush moves the samples to m, and adapts the interval to the rate of requests. It should be called several times a second.
func (s *Sampler) Flush(m *Meter, now time.Duration) {
	m.add(s.samples[:s.count], now)
	if elapsed := now - s.flushedAt; elapsed > 0 {
		s.interval = int32(min(float64(s.requests)/elapsed.Seconds()/samplesPerSecond, maxInterval))
	}
	if s.remaining > 2*s.interval { // the load has fallen
		s.skipped -= s.remaining - s.interval
		s.remaining = s.interval
	}
	s.count, s.requests, s.flushedAt = 0, 0, now
}
