package backup

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/larder-db/larder/internal/backoff"
)

// ErrUnavailable is wrapped by transient errors of a bucket: it is unreachable or is throttling requests.
var ErrUnavailable = errors.New("temporarily unavailable")

// A failed operation is retried with exponential backoff. The factors are multiples of the location's initial delay,
// which is initialRetryDelay except in tests.
const (
	initialRetryDelay  = 200 * time.Millisecond // after the first failure
	minAttempts        = 3                      // for errors that may be permanent
	maxDelayFactor     = 150                    // 30 s
	retryTimeoutFactor = 3000                   // ten minutes from the first failure, for transient errors
	reportAfter        = 3                      // consecutive failures; shorter outages are not reported
)

// Retry describes a failed operation that is about to be retried.
type Retry struct {
	Err      error
	Pause    time.Duration // until the next attempt; 0 means that the operation restarts from the beginning now
	Patience time.Duration // time from the first failure until the operation is abandoned
}

// String returns a one-line message for the user.
func (r Retry) String() string {
	if r.Pause == 0 {
		return fmt.Sprintf("%v; starting over", r.Err)
	}
	return fmt.Sprintf("%v; retrying in %s, for up to %s after the first failure", r.Err, r.Pause.Round(100*time.Millisecond), r.Patience)
}

// Retries is a retry policy, attached to a context with WithRetries.
type Retries struct {
	// Brief gives up after three attempts, even on transient errors. It is for callers that have their own retry loop.
	Brief bool
	// Random, if set, returns a number between 0 and 1 that adds jitter to the delays.
	Random func() float64
	// Report, if set, is called before each delay from the third consecutive failure on, for one operation at a time.
	Report func(Retry)

	reporting atomic.Bool
}

type retriesKey struct{}

// WithRetries returns a context in which operations on backup locations use the retry policy r.
func WithRetries(ctx context.Context, r *Retries) context.Context {
	return context.WithValue(ctx, retriesKey{}, r)
}

// retriesOf returns the context's retry policy, or the default one.
func retriesOf(ctx context.Context) *Retries {
	if r, ok := ctx.Value(retriesKey{}).(*Retries); ok {
		return r
	}
	return &Retries{}
}

// retry calls do until it succeeds, with exponential backoff that starts at pause. A final error is returned
// immediately, a transient one is retried for pause times retryTimeoutFactor, and any other ends the loop at the third
// attempt.
func retry(ctx context.Context, pause time.Duration, isFinal, isTransient func(error) bool, do func() error) error {
	r := retriesOf(ctx)
	reports := false // this operation has claimed r.reporting
	defer func() {
		if reports {
			r.reporting.Store(false)
		}
	}()
	var deadline <-chan time.Time
	for failures := 1; ; failures++ {
		err := do()
		if err == nil || isFinal(err) {
			return err
		}
		if ctx.Err() != nil {
			return errors.Join(err, context.Cause(ctx))
		}
		if deadline == nil {
			timer := time.NewTimer(pause * retryTimeoutFactor)
			defer timer.Stop()
			deadline = timer.C
		}
		if failures >= minAttempts {
			if r.Brief || !isTransient(err) {
				return err
			}
			select {
			case <-deadline:
				return fmt.Errorf("%w; gave up after retrying for %s", err, pause*retryTimeoutFactor)
			default:
			}
		}
		wait := r.backoff(pause, failures)
		if failures >= reportAfter && r.Report != nil {
			if reports = reports || r.reporting.CompareAndSwap(false, true); reports {
				r.Report(Retry{err, wait, pause * retryTimeoutFactor})
			}
		}
		if cause := backoff.Sleep(ctx, wait); cause != nil {
			return errors.Join(err, cause)
		}
	}
}

// backoff returns the delay after the given number of consecutive failures.
func (r *Retries) backoff(first time.Duration, failures int) time.Duration {
	wait := backoff.After(failures, first, first*maxDelayFactor)
	if r.Random != nil {
		wait = time.Duration(float64(wait) * (0.5 + r.Random()/2))
	}
	return wait
}

// networkFSErrors are the errors of a network file system whose server is unreachable.
var networkFSErrors = []error{
	syscall.EIO, syscall.ESTALE, syscall.ETIMEDOUT, syscall.EHOSTDOWN, syscall.EHOSTUNREACH, syscall.ENETDOWN, syscall.ENETUNREACH,
	syscall.ENOTCONN, syscall.ECONNREFUSED, syscall.ECONNRESET, syscall.ECONNABORTED,
}

// isUnavailable reports whether a bucket error is likely to be transient.
func isUnavailable(err error) bool {
	if errors.Is(err, ErrUnavailable) {
		return true
	}
	for _, target := range networkFSErrors {
		if errors.Is(err, target) {
			return true
		}
	}
	return false
}

// isDefinitive reports whether an error is a definite answer that a retry would not change.
func isDefinitive(err error) bool {
	return errors.Is(err, ErrNotFound) || errors.Is(err, ErrExists) || errors.Is(err, ErrLocked) ||
		errors.Is(err, ErrNewer) || errors.Is(err, errColdStorage)
}
