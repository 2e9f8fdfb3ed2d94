package backup

import (
	"context"
	"iter"
	"time"
)

// Timeouts for bucket operations.
const (
	baseTimeout     = 2 * time.Minute
	minTransferRate = 64 << 10 // bytes per second; determines the extra time for an upload or download
	listTimeout     = 10 * time.Minute
)

// Patient wraps b so that every operation has a timeout: two minutes plus an allowance for its size, or ten minutes for
// a listing.
func Patient(b Bucket) Bucket { return timeoutBucket{b} }

type timeoutBucket struct{ Bucket }

// transferTimeout returns the timeout for uploading or downloading an object of the given size.
func transferTimeout(bytes int) time.Duration {
	return baseTimeout + time.Duration(bytes/minTransferRate)*time.Second
}

// Put implements Bucket.
func (p timeoutBucket) Put(ctx context.Context, name string, data []byte, ifAbsent bool) error {
	ctx, cancel := context.WithTimeout(ctx, transferTimeout(len(data)))
	defer cancel()
	return p.Bucket.Put(ctx, name, data, ifAbsent)
}

// Get implements Bucket.
func (p timeoutBucket) Get(ctx context.Context, name string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, transferTimeout(MaxObject))
	defer cancel()
	return p.Bucket.Get(ctx, name)
}

// List implements Bucket.
func (p timeoutBucket) List(ctx context.Context, prefix, after string) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		ctx, cancel := context.WithTimeout(ctx, listTimeout)
		defer cancel()
		p.Bucket.List(ctx, prefix, after)(yield)
	}
}

// Delete implements Bucket.
func (p timeoutBucket) Delete(ctx context.Context, names ...string) error {
	ctx, cancel := context.WithTimeout(ctx, baseTimeout+time.Duration(len(names))*time.Second)
	defer cancel()
	return p.Bucket.Delete(ctx, names...)
}
