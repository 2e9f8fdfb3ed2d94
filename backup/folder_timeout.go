package backup

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// A system call on a hung network mount cannot be cancelled. The operations of a Folder from At therefore run on
// goroutines of their own, which the caller abandons when its context ends or the operation times out. An abandoned
// operation stops at its next check of the context; in particular, it publishes no object.

// maxStuckOperations limits the abandoned operations on one directory, each of which occupies a thread.
const maxStuckOperations = 256

// stuckOperations maps a directory to the *atomic.Int32 that counts its abandoned operations. All Folders of the
// directory share it, because callers open a new one for each attempt.
var stuckOperations sync.Map

// abandonHungOperations gives the Folder's operations their timeouts.
func (f *Folder) abandonHungOperations() {
	count, _ := stuckOperations.LoadOrStore(f.dir, new(atomic.Int32))
	f.stuck = count.(*atomic.Int32)
}

// runOrAbandon returns the result of an operation, or an error that wraps ErrUnavailable if it does not end in time.
func runOrAbandon[T any](ctx context.Context, f *Folder, timeout time.Duration, operation func(context.Context) (T, error)) (none T, _ error) {
	if f.stuck == nil {
		return operation(ctx)
	}
	if f.stuck.Load() >= maxStuckOperations {
		return none, fmt.Errorf("%s is %w: %d earlier operations have not returned; check the mount", f.Describe(), ErrUnavailable, maxStuckOperations)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	type result struct {
		value T
		err   error
	}
	done := make(chan result, 1)
	var decided atomic.Bool // by the end of the operation, or by the caller's leaving
	go func() {
		value, err := operation(ctx)
		done <- result{value, err}
		if decided.Swap(true) {
			f.stuck.Add(-1)
		}
	}()
	select {
	case r := <-done:
		return r.value, r.err
	case <-ctx.Done():
	}
	if !decided.Swap(true) {
		f.stuck.Add(1)
	}
	return none, fmt.Errorf("%s is %w: its file system does not respond: %w", f.Describe(), ErrUnavailable, context.Cause(ctx))
}

// Put implements Bucket.
func (f *Folder) Put(ctx context.Context, name string, data []byte, ifAbsent bool) error {
	_, err := runOrAbandon(ctx, f, transferTimeout(len(data)), func(ctx context.Context) (any, error) { return nil, f.put(ctx, name, data, ifAbsent) })
	return err
}

// Get implements Bucket.
func (f *Folder) Get(ctx context.Context, name string) ([]byte, error) {
	return runOrAbandon(ctx, f, transferTimeout(MaxObject), func(ctx context.Context) ([]byte, error) { return f.get(ctx, name) })
}

// Delete implements Bucket. It also removes directories that become empty.
func (f *Folder) Delete(ctx context.Context, names ...string) error {
	names = slices.Clone(names) // the operation may outlive the call
	timeout := baseTimeout + time.Duration(len(names))*time.Second
	_, err := runOrAbandon(ctx, f, timeout, func(ctx context.Context) (any, error) { return nil, f.delete(ctx, names) })
	return err
}

// List implements Bucket.
func (f *Folder) List(ctx context.Context, prefix, after string) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		if _, err := f.walk(ctx, "", prefix, after, func(o Object) bool { return yield(o, nil) }); err != nil {
			yield(Object{}, err)
		}
	}
}

// callOrAbandon is runOrAbandon for one call of the file system.
func callOrAbandon[T any](ctx context.Context, f *Folder, call func(path string) (T, error), path string) (T, error) {
	return runOrAbandon(ctx, f, baseTimeout, func(context.Context) (T, error) { return call(path) })
}
