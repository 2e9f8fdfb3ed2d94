package client

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"
)

// Loader loads the value for id from the source of truth. It returns ErrNone if the value does not exist. Its context
// has the values of the caller's context but is not cancelled with it, because other callers may be waiting for the
// same value.
type Loader[T any] func(ctx context.Context, id string) (T, error)

// loadOptions holds the lifetime and tags that a loader sets through its context.
type loadOptions struct {
	fresh atomic.Int64
	begun time.Time
	mu    sync.Mutex
	tags  []string
}

type loadOptionsKey struct{}

// KeepFor overrides Keep.Fresh for the value that a loader is about to return. With 0 the value is not stored. ctx must
// be the loader's context; otherwise KeepFor does nothing.
func KeepFor(ctx context.Context, fresh time.Duration) {
	if t, ok := ctx.Value(loadOptionsKey{}).(*loadOptions); ok {
		t.fresh.Store(int64(max(fresh, 0)))
	}
}

func (c *Cache[T]) newLoadOptions() *loadOptions {
	t := &loadOptions{begun: time.Now()}
	t.fresh.Store(int64(c.keep.Fresh))
	return t
}

// insideKey marks the context of a loader that runs without a lease. Nested loaders share its slot in Keep.Loads: if
// each needed its own slot, they could deadlock.
type insideKey struct{}

// callLoader calls load with the timeout Keep.Load. If unleased is set, no lease prevents duplicate loads, so it first
// takes one of Keep.Loads slots; if none becomes free in time, it returns the context's error. It calls overdue if the
// loader keeps running after its context is done.
func callLoader[T, R any](ctx context.Context, c *Cache[T], unleased bool, options *loadOptions, overdue func(), load func(context.Context) (R, error)) (R, error) {
	ctx, cancel := context.WithTimeout(context.WithValue(ctx, loadOptionsKey{}, options), c.keep.Load)
	defer cancel()
	defer context.AfterFunc(c.db.work.ctx, cancel)()
	leave := func() {}
	if unleased && ctx.Value(insideKey{}) == nil {
		select {
		case c.unleasedSlots <- struct{}{}:
			leave = sync.OnceFunc(func() { <-c.unleasedSlots })
			defer leave()
		case <-ctx.Done():
			var none R
			return none, ctx.Err()
		}
		ctx = context.WithValue(ctx, insideKey{}, true)
	}
	return runGuarded(ctx, func() { leave(); overdue() }, load)
}

// loaderGrace is how long a loader may take to return after its context is done.
const loaderGrace = 100 * time.Millisecond

var errExited = errors.New("client: the loader called runtime.Goexit")

// runGuarded runs load in its own goroutine and converts a panic or runtime.Goexit to an error, because other callers
// depend on the result. If load is still running loaderGrace after ctx is done, it calls overdue and keeps waiting.
func runGuarded[R any](ctx context.Context, overdue func(), load func(context.Context) (R, error)) (result R, err error) {
	ended := make(chan struct{})
	err = errExited
	go func() {
		defer close(ended)
		defer func() {
			if v := recover(); v != nil {
				err = &PanicError{Value: v, Stack: debug.Stack()}
			}
		}()
		result, err = load(ctx)
	}()
	select {
	case <-ended:
		return result, err
	case <-ctx.Done():
	}
	timer := time.NewTimer(loaderGrace)
	defer timer.Stop()
	select {
	case <-ended:
	case <-timer.C:
		overdue()
		<-ended
	}
	return result, err
}

// prepareFill stores a loader's result in f, and returns the error for the callers: err, or an encoding error. After an
// error other than ErrNone, f only releases the lease.
func (c *Cache[T]) prepareFill(f *fillRequest, value T, err error, options *loadOptions) error {
	f.options = options
	if errors.Is(err, ErrNone) {
		// Even if the absence is not to be cached, it must replace an old value.
		f.fresh = max(c.keep.None, time.Millisecond)
		return err
	}
	if err != nil {
		return err
	}
	text, err := c.encode(value)
	if err != nil {
		return fmt.Errorf("client: cannot encode the value for %q: %w", f.key, err)
	}
	fresh := time.Duration(options.fresh.Load())
	f.fresh = fresh - time.Duration(rand.Int64N(int64(fresh)/10+1))
	f.value, f.stale = &text, c.keep.Stale
	return nil
}
