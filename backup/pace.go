package backup

import (
	"context"
	"time"

	"github.com/larder-db/larder/internal/lock"
)

// Pacer limits the combined average upload rate of the buckets that it wraps. Each object is sent at full speed, and
// the next one is delayed by the time that it would have taken at the limit.
type Pacer struct {
	Rate  func() int64 // returns the current limit in bytes per second; 0 means unlimited
	Clock func() time.Time

	mu struct {
		lock.Leaf
		nextStart time.Time // when the next upload may start
	}
}

// Pace wraps b so that its uploads count against the limit.
func (p *Pacer) Pace(b Bucket) Bucket { return pacedBucket{b, p} }

type pacedBucket struct {
	Bucket
	pacer *Pacer
}

// Put implements Bucket.
func (b pacedBucket) Put(ctx context.Context, name string, data []byte, ifAbsent bool) error {
	if wait := b.pacer.reserve(len(data)); wait > 0 {
		timer := time.NewTimer(wait)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return b.Bucket.Put(ctx, name, data, ifAbsent)
}

// reserve schedules an upload of the given size and returns how long it must wait.
func (p *Pacer) reserve(size int) time.Duration {
	rate, now := p.Rate(), p.Clock()
	p.mu.Lock()
	defer p.mu.Unlock()
	if rate <= 0 {
		p.mu.nextStart = now
		return 0
	}
	if p.mu.nextStart.Before(now) {
		p.mu.nextStart = now
	}
	wait := p.mu.nextStart.Sub(now)
	p.mu.nextStart = p.mu.nextStart.Add(time.Duration(float64(size) / float64(rate) * float64(time.Second)))
	return wait
}
