package console

import (
	"encoding/json"
	"math"
	"net/http"
	"slices"
	"time"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/internal/observe/stats"
	"github.com/larder-db/larder/server/internal/observe/waits"
)

// The last hour is kept in memory as samples of metrics. Latencies are response times, which include waiting
// (stats.ResponseTimes).
const (
	sampleEvery = 10 * time.Second
	maxSamples  = 360
)

// series names the values of a sample, in order. The names of the waits follow.
var series = [...]string{"commands", "hits", "misses", "p50", "p99", "memory", "clients", "keys", "evicted", "expired", "disk", "slowest", "forwarded"}

// sample holds the metrics of one interval. NaN means no value.
type sample struct {
	number int64 // the interval's number, starting at 1; 0 for an unused slot
	values [len(series) + int(waits.Count)]float64
}

// history is a ring buffer of samples, indexed by their number.
type history struct {
	mu struct {
		lock.Leaf
		samples [maxSamples]sample
		last    int64     // number of the newest sample
		end     time.Time // when it was taken
	}
}

// counters holds metrics that only increase until CONFIG RESETSTAT.
type counters struct {
	calls, hits, misses, evicted, expired, forwarded uint64
	times                                            stats.ResponseTimes
	waited                                           waits.Seconds // by all requests on this node, including forwarded ones
	at                                               time.Time
}

// sampleLoop takes samples and expires idle logins until the console is closed.
func (c *Console) sampleLoop() {
	begun := time.Now()
	before, _ := c.readMetrics()
	for {
		number := int64(time.Since(begun)/sampleEvery) + 1
		t := time.NewTimer(time.Until(begun.Add(time.Duration(number) * sampleEvery)))
		select {
		case <-t.C:
		case <-c.ctx.Done():
			t.Stop()
			return
		}
		now, s := c.readMetrics()
		s.number = number
		s.setRates(&now, &before)
		c.history.add(s, now.at)
		before = now
		c.logins.sweep()
	}
}

// readMetrics returns the current counters, and a sample with only the gauges set.
func (c *Console) readMetrics() (n counters, s sample) {
	h := c.Host
	t, m := h.Totals(), h.Node.Memory()
	n = counters{
		calls: t.Calls, hits: t.Hits, misses: t.Misses, evicted: uint64(h.Node.Evicted.Load()), expired: uint64(h.Node.Expired.Load()), at: time.Now(),
	}
	n.times, n.forwarded = t.Responses, t.Forwarded
	stats := h.Node.Waits().Stats()
	for w := range n.waited {
		n.waited[w] = stats.Waited[w] + stats.Forwarded[w]
	}
	s.values[10] = float64(h.Node.DiskUsage())
	s.values[5], s.values[6], s.values[7] = float64(m.Used), float64(t.Clients.Sessions), float64(m.Total)
	return n, s
}

// counterDelta returns the increase of a counter. A smaller value means that the counter was reset.
func counterDelta[T uint64 | float64](now, before T) T {
	if now < before {
		return now
	}
	return now - before
}

// setRates computes the sample's rates and percentiles from two readings of the counters.
func (s *sample) setRates(now, before *counters) {
	span := max(now.at.Sub(before.at).Seconds(), 1)
	for i, pair := range map[int][2]uint64{
		0: {now.calls, before.calls}, 1: {now.hits, before.hits}, 2: {now.misses, before.misses},
		8: {now.evicted, before.evicted}, 9: {now.expired, before.expired}, 12: {now.forwarded, before.forwarded},
	} {
		s.values[i] = math.Round(float64(counterDelta(pair[0], pair[1]))/span*100) / 100
	}
	for w := range now.waited { // the average number of requests in each wait
		s.values[len(series)+w] = math.Round(counterDelta(now.waited[w], before.waited[w])/span*1e5) / 1e5
	}
	times := now.times
	for i, n := range before.times {
		times[i] = counterDelta(times[i], n)
	}
	s.values[3], s.values[4], s.values[11] = math.NaN(), math.NaN(), math.NaN()
	if times != (stats.ResponseTimes{}) {
		s.values[3], s.values[4], s.values[11] = micros(times.Percentile(50)), micros(times.Percentile(99)), micros(times.Percentile(100))
	}
}

func micros(d time.Duration) float64 { return float64(d.Nanoseconds()/100) / 10 }

func (h *history) add(s sample, at time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.samples[s.number%maxSamples], h.mu.last, h.mu.end = s, s.number, at
}

// lists returns one list of values per series, with nil for missing values, and the time of the last sample.
func (h *history) lists() (all map[string][]*float64, end time.Time) {
	all = map[string][]*float64{}
	h.mu.Lock()
	defer h.mu.Unlock()
	first := max(h.mu.last-maxSamples+1, 1)
	names := slices.Clone(series[:])
	for w := range waits.Count {
		names = append(names, "wait-"+w.String())
	}
	for i, name := range names {
		list := make([]*float64, 0, h.mu.last-first+1)
		for number := first; number <= h.mu.last; number++ {
			s := &h.mu.samples[number%maxSamples]
			if s.number != number || math.IsNaN(s.values[i]) {
				list = append(list, nil)
				continue
			}
			v := s.values[i]
			list = append(list, &v)
		}
		all[name] = list
	}
	return all, h.mu.end
}

// History returns the samples of the last hour by series, oldest first, for INFO history. A missing value is nil.
func (c *Console) History() map[string][]*float64 {
	all, _ := c.history.lists()
	return all
}

// serveHistory returns the samples to users who may run INFO.
func (c *Console) serveHistory(w http.ResponseWriter, _ *http.Request, who *login) {
	if why := c.forbids(who, "INFO"); why != "" {
		refuse(w, http.StatusForbidden, why)
		return
	}
	all, end := c.history.lists()
	last := int64(0)
	if !end.IsZero() {
		last = end.Unix()
	}
	text, err := json.Marshal(map[string]any{"every": int(sampleEvery / time.Second), "end": last, "series": all})
	if err != nil {
		refuse(w, http.StatusInternalServerError, err.Error())
		return
	}
	send(w, http.StatusOK, text)
}
