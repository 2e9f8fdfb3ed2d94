package main

import (
	"fmt"
	"math"
	"math/bits"
	"slices"
	"time"
)

const histogramSteps = 32 // buckets per power of two

// histogram counts latencies in microseconds, up to 71 minutes, with a relative error of at most 1/histogramSteps.
type histogram [28 * histogramSteps]uint32

func (h *histogram) add(latency time.Duration) {
	micros := uint32(min(max(latency.Microseconds(), 0), math.MaxUint32))
	shift := max(bits.Len32(micros)-bits.Len32(histogramSteps), 0)
	h[shift*histogramSteps+int(micros>>shift)]++
}

// percentile returns a percentile in milliseconds, or NaN if the histogram is empty.
func (h *histogram) percentile(percent float64) float64 {
	total := 0
	for _, count := range h {
		total += int(count)
	}
	rank := max(int(math.Ceil(float64(total)*percent/100)), 1)
	for i, count := range h {
		if rank -= int(count); rank <= 0 {
			shift := max(i/histogramSteps-1, 0)
			return (float64(i-shift*histogramSteps) + 0.5) * float64(int(1)<<shift) / 1000
		}
	}
	return math.NaN()
}

// recordedSecond has the replies that arrived in one second.
type recordedSecond struct {
	replies   int
	latencies histogram
}

// recording is a phase as the client saw it. Times count from began.
type recording struct {
	began   time.Time
	elapsed time.Duration // until the last request was sent

	sent, failed  int
	firstError    string
	reads, writes histogram
	seconds       []*recordedSecond
	// longestPause is the longest time in which a write was in flight and no write was acknowledged.
	longestPause time.Duration

	arrivals                 poissonArrivals
	inFlight, writesInFlight int
	lastProgress             time.Duration // the last reply, or the request that ended an idle period
	pauseStart               time.Duration
	paused                   bool // pauseStart is set
}

func (r *recording) recordSent(request sentRequest, now time.Duration) {
	if r.inFlight == 0 {
		r.lastProgress = now
	}
	r.sent++
	r.inFlight++
	if request.write {
		r.writesInFlight++
		if !r.paused {
			r.paused, r.pauseStart = true, now
		}
	}
}

func (r *recording) recordReply(request sentRequest, status replyStatus, now time.Duration) {
	r.inFlight--
	r.lastProgress = now
	if request.write {
		r.writesInFlight--
		r.longestPause = max(r.longestPause, now-r.pauseStart)
	}
	if status == replyError {
		r.failed++
		return
	}
	latency := now - request.scheduled
	if request.write {
		r.writes.add(latency)
		r.paused, r.pauseStart = r.writesInFlight > 0, now
	} else {
		r.reads.add(latency)
	}
	for len(r.seconds) <= int(now/time.Second) {
		r.seconds = append(r.seconds, new(recordedSecond))
	}
	second := r.seconds[now/time.Second]
	second.replies++
	second.latencies.add(latency)
}

// failure returns an error if a request has failed.
func (r *recording) failure() error {
	if r.failed == 0 {
		return nil
	}
	return fmt.Errorf("%d requests have failed, the first with %s", r.failed, r.firstError)
}

// throughput returns the mean and the lowest number of successful replies in the whole seconds during which requests were sent.
func (r *recording) throughput() (mean, lowest float64) {
	counts := make([]float64, r.elapsed/time.Second)
	if len(counts) == 0 {
		return float64(r.sent-r.failed) / r.elapsed.Seconds(), math.NaN()
	}
	for i := range min(len(counts), len(r.seconds)) {
		counts[i] = float64(r.seconds[i].replies)
	}
	return meanOf(counts), slices.Min(counts)
}

func meanOf(values []float64) float64 {
	sum := 0.0
	for _, v := range values {
		sum += v
	}
	return sum / float64(len(values))
}
