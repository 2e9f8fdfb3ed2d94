package session

import (
	"math/bits"
	"time"

	"github.com/larder-db/larder/server/node"
)

// Timing a command takes one clock reading, at its end: within an applied batch or a group of reads, the end of one
// command is the start of the next. A reading costs about 25 ns, and a pipelined command at least two microseconds.
// Only execution counts, not waiting for a lock, the log or a worker. For a read on the loop, the time includes
// parsing. For a read on a worker, it includes disk access.

// CommandStat holds the statistics of one command.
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

// record adds the end of one call. d may be untimed.
func (c *CommandStat) record(d time.Duration, failed bool) {
	if failed {
		c.Failed++
	}
	if d != untimed {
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

// lap returns the time since the previous lap or the start of the current reads, and starts a new lap.
func (l *Loop) lap() time.Duration {
	now := node.Monotonic()
	took := now - l.lastLap
	l.lastLap = now
	return took
}
