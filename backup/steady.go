package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"
)

// retryingBucket adds helper methods to a Bucket that retry failed operations (retry.go) and verify their results.
type retryingBucket struct {
	Bucket
	initialDelay time.Duration // before the first retry
}

// withRetries calls do until it succeeds, fails definitively or runs out of retries.
func (s retryingBucket) withRetries(ctx context.Context, do func() error) error {
	return retry(ctx, s.initialDelay, isDefinitive, isUnavailable, do)
}

// put stores a new object. An existing object with the same content counts as success, because an earlier attempt may
// have stored it despite reporting an error. With other content, the error wraps ErrExists.
func (s retryingBucket) put(ctx context.Context, name string, data []byte) error {
	err := s.withRetries(ctx, func() error { return s.Bucket.Put(ctx, name, data, true) })
	if !errors.Is(err, ErrExists) {
		return err
	}
	existing, getErr := s.get(ctx, name, nil)
	if getErr == nil && bytes.Equal(existing, data) {
		return nil
	}
	return errors.Join(fmt.Errorf("%s has different content: %w", name, err), getErr)
}

// get reads an object. If check is not nil and rejects the data, the read is retried like any other failure. The error
// wraps ErrNotFound only if the listing lacks the object too, because a gateway may answer 404 for its own reasons.
func (s retryingBucket) get(ctx context.Context, name string, check func([]byte) error) (data []byte, err error) {
	err = s.withRetries(ctx, func() (err error) {
		data, err = s.Bucket.Get(ctx, name)
		switch {
		case errors.Is(err, ErrNotFound):
			return cmp.Or(s.confirmAbsence(ctx, name), err)
		case err == nil && check != nil:
			return check(data)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return data, nil
}

// confirmAbsence returns nil if the listing lacks an object.
func (s retryingBucket) confirmAbsence(ctx context.Context, name string) error {
	for o, err := range s.List(ctx, name, "") {
		if err != nil {
			return err
		}
		if o.Name == name {
			return fmt.Errorf("%s is listed, but a read does not find it", name)
		}
	}
	return nil
}

// remove deletes objects.
func (s retryingBucket) remove(ctx context.Context, names ...string) error {
	return s.withRetries(ctx, func() error { return s.Delete(ctx, names...) })
}

// listSizes returns the sizes of the objects whose names begin with prefix, by name.
func (s retryingBucket) listSizes(ctx context.Context, prefix string) (sizes map[string]int64, err error) {
	objects, err := s.listObjects(ctx, prefix, "")
	sizes = make(map[string]int64, len(objects))
	for _, o := range objects {
		sizes[o.Name] = o.Size
	}
	return sizes, err
}

// listObjects returns the result of Bucket.List. Unlike scan, it starts over after a failure, so prefix may select several directories.
func (s retryingBucket) listObjects(ctx context.Context, prefix, after string) (objects []Object, err error) {
	err = s.withRetries(ctx, func() error {
		objects = nil
		for o, err := range s.List(ctx, prefix, after) {
			if err != nil {
				return err
			}
			objects = append(objects, o)
		}
		return nil
	})
	return objects, err
}
