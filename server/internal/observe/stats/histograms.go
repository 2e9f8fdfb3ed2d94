package stats

import (
	"math"
	"math/bits"
	"time"
)

// Untimed is the duration of a command that did not run on this node.
const Untimed = time.Duration(math.MinInt64)

// CommandStat holds the statistics of one command. Only execution counts as its time, not waiting for a lock, the log or a worker.
// For a read on the loop, the time includes parsing. For a read on a worker, it includes disk access.
type CommandStat struct {
	Calls, Failed, Rejected uint64
	Spent                   time.Duration // total time of the calls in Histogram
	Histogram               [timeClasses]uint64
}

// Bucket i of the histogram counts the durations below 2^(firstBucketShift+i) ns that fit no earlier bucket. The last
// bucket also counts all longer ones.
const (
	timeClasses      = 21 // the number of buckets
	firstBucketShift = 10 // about one microsecond
)

// bucketOf returns the histogram bucket of a duration.
func bucketOf(took time.Duration) int {
	return min(max(bits.Len64(uint64(took))-firstBucketShift, 0), timeClasses-1)
}

// ClassEnd returns the upper bound of a histogram bucket in microseconds, as LATENCY HISTOGRAM reports it.
func ClassEnd(class int) int64 { return 1 << (firstBucketShift + class) / 1000 }

// Record adds the end of one call. d may be Untimed.
func (c *CommandStat) Record(d time.Duration, failed bool) {
	if failed {
		c.Failed++
	}
	if d != Untimed {
		d = max(d, 0)
		c.Spent += d
		c.Histogram[bucketOf(d)]++
	}
}

// Timed returns the number of calls in the histogram.
func (c *CommandStat) Timed() (n uint64) {
	for _, in := range c.Histogram {
		n += in
	}
	return n
}

// Percentile estimates the given percentile of the call durations, interpolating linearly within a bucket.
func (c *CommandStat) Percentile(percent float64) time.Duration {
	if d, ok := histogramPercentile(c.Histogram[:], percent); ok {
		return d
	}
	return c.Spent
}

// histogramPercentile estimates a percentile from the counts of buckets. ok is false if all are empty.
func histogramPercentile(buckets []uint64, percent float64) (d time.Duration, ok bool) {
	total := uint64(0)
	for _, n := range buckets {
		total += n
	}
	wanted := max(percent/100*float64(total), 1)
	for class, n := range buckets {
		if float64(n) < wanted {
			wanted -= float64(n)
			continue
		}
		begin, end := time.Duration(0), time.Duration(1)<<(firstBucketShift+class)
		if class > 0 {
			begin = end / 2
		}
		return begin + time.Duration(float64(end-begin)*wanted/float64(n)), true
	}
	return 0, false
}

// Add adds the statistics of d to c.
func (c *CommandStat) Add(d *CommandStat) {
	c.Calls += d.Calls
	c.Failed += d.Failed
	c.Rejected += d.Rejected
	c.Spent += d.Spent
	for i, n := range d.Histogram {
		c.Histogram[i] += n
	}
}

// ResponseTimes is a histogram with the buckets of CommandStat, extended to half an hour. It samples one response of each session
// at a time, of any class, and includes forwarded clients.
type ResponseTimes [32]uint64

// Percentile estimates a percentile of the response times. It returns 0 if there are none.
func (r *ResponseTimes) Percentile(percent float64) time.Duration {
	d, _ := histogramPercentile(r[:], percent)
	return d
}

// Record adds a response time.
func (r *ResponseTimes) Record(d time.Duration) {
	r[min(max(bits.Len64(uint64(max(d, 0)))-firstBucketShift, 0), len(r)-1)]++
}

// Add adds the response times of another histogram.
func (r *ResponseTimes) Add(other *ResponseTimes) {
	for i, n := range other {
		r[i] += n
	}
}
