package waits

import (
	"math/bits"
	"time"

	"github.com/larder-db/larder/internal/lock"
)

// Buckets is the number of buckets of a Histogram. Their upper bounds are 16, 24, 32, 48, 64 microseconds and so on, up to 100 s.
// The last one has none.
const Buckets = 47

// UpperBound returns the end of a bucket.
func UpperBound(bucket int) time.Duration {
	return time.Duration(16+8*(bucket%2)) << (bucket / 2) * time.Microsecond
}

func bucketOf(d time.Duration) int {
	units := uint64(max(d-1, 0) / (8 * time.Microsecond))
	if units < 2 {
		return 0
	}
	shift := bits.Len64(units) - 2
	return min(2*shift+int(units>>shift)-1, Buckets-1)
}

// Histogram is a distribution of durations.
type Histogram struct {
	Counts [Buckets]uint64
	// Seconds is their sum. A time.Duration would overflow within weeks if thousands of clients wait at once.
	Seconds float64
}

// Record counts a duration n times.
func (h *Histogram) Record(d time.Duration, n uint64) {
	h.Counts[bucketOf(d)] += n
	h.Seconds += float64(n) * toSeconds(d)
}

func (h *Histogram) add(other *Histogram) {
	h.Seconds += other.Seconds
	for i, n := range &other.Counts {
		h.Counts[i] += n
	}
}

// toSeconds is a faster d.Seconds.
func toSeconds(d time.Duration) float64 { return float64(d) * 1e-9 }

// Count returns the number of durations.
func (h *Histogram) Count() (count uint64) {
	for _, n := range &h.Counts {
		count += n
	}
	return count
}

// Percentile estimates a percentile by interpolation within a bucket. It returns 0 if the histogram is empty.
func (h *Histogram) Percentile(percent float64) time.Duration {
	rank := percent / 100 * float64(h.Count())
	var lower time.Duration
	for i, n := range &h.Counts {
		upper := UpperBound(i)
		if n > 0 && rank <= float64(n) {
			return lower + time.Duration(float64(upper-lower)*rank/float64(n))
		}
		rank -= float64(n)
		lower = upper
	}
	return 0
}

// Seconds holds a total for each wait.
type Seconds [Count]float64

func (s *Seconds) add(t *Times) {
	for w, d := range t {
		s[w] += toSeconds(d)
	}
}

// Stats are the totals over finished responses.
type Stats struct {
	// Responses has the response times of the node's own clients, by class.
	Responses [classes]Histogram
	// Bulk has those of long pipelines of writes instead, which are slowed on purpose in favor of other clients.
	Bulk Histogram
	// Waited divides the sum of all those times.
	Waited Seconds
	// Forwarded divides the time that the requests of other nodes' clients have spent on this node.
	Forwarded Seconds
}

func (s *Stats) add(other *Stats) {
	for c := range s.Responses {
		s.Responses[c].add(&other.Responses[c])
	}
	s.Bulk.add(&other.Bulk)
	for w := range Count {
		s.Waited[w] += other.Waited[w]
		s.Forwarded[w] += other.Forwarded[w]
	}
}

// Meter collects the Stats of one event loop.
type Meter struct {
	mu struct {
		lock.Leaf
		stats Stats
	}
}

const (
	// minRequestGap is the least time that is assumed between two requests that have piled up in a socket.
	minRequestGap = 5 * time.Millisecond
	// Writes that arrive together are a part of a bulk load from these amounts on.
	minBulkCommands = 8
	minBulkWeight   = 16 << 10
)

func (r *Response) isBulk() bool {
	isLarge := r.Load.Commands >= minBulkCommands && r.Load.Weight() >= minBulkWeight
	mayHavePiledUp := time.Duration(r.Load.Commands) <= r.Unseen/minRequestGap
	return r.Class == Write && isLarge && !mayHavePiledUp
}

// Record counts a finished response of the node's own client. t is its Times.
//
// Commands that have piled up in the socket count as separate requests, with evenly spaced arrivals. Otherwise a stall would leave
// only one response time on a busy connection.
func (m *Meter) Record(r *Response, t *Times) {
	took := r.Charged - r.Arrived
	m.mu.Lock()
	defer m.mu.Unlock()
	s := &m.mu.stats
	s.Waited.add(t)
	if r.isBulk() {
		s.Bulk.Record(took, 1)
		return
	}
	s.Responses[r.Class].Record(took, 1)
	requests := min(time.Duration(r.Load.Commands), (r.Unseen+r.Paused)/minRequestGap)
	for i := time.Duration(1); i < requests; i++ {
		shift := (r.Unseen - r.Paused) / requests * i
		shift = max(shift, -t[r.SocketWait])
		s.Responses[r.Class].Record(took+shift, 1)
		s.Waited.add(t)
		s.Waited[r.SocketWait] += toSeconds(shift)
	}
}

// RecordForwarded counts the times of a finished response to another node's client.
func (m *Meter) RecordForwarded(t *Times) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.stats.Forwarded.add(t)
}

// Reset clears the totals.
func (m *Meter) Reset() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.stats = Stats{}
}

func (m *Meter) addTo(sum *Stats) {
	m.mu.Lock()
	defer m.mu.Unlock()
	sum.add(&m.mu.stats)
}
