package store

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"runtime"
	"slices"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
)

// ErrCorrupt is wrapped by every error about corrupt or missing files.
var ErrCorrupt = errors.New("store is damaged")

// ErrClosed is returned by calls after Close.
var ErrClosed = errors.New("store is closed")

// advice is the remedy that is appended to messages about corruption.
const advice = "a shard with other replicas is repaired automatically; otherwise stop the server and run `larder repair`"

// fatalError is an unrecoverable error, such as one passed to Pebble's Fatalf. It unwinds Pebble's frames as a panic, which
// Store.recovered catches.
type fatalError struct{ message string }

func (e *fatalError) Error() string {
	return "store is unusable, its state on disk is unknown until it is reopened: " + e.message
}

// explain wraps a Pebble error with the operation op and the affected path. If the error indicates corruption, the result also
// wraps ErrCorrupt and includes the remedy. It returns nil if err is nil.
func (s *Store) explain(op string, err error) error {
	if err == nil || errors.Is(err, ErrCorrupt) {
		return err
	}
	if info := pebble.ExtractDataCorruptionInfo(err); info != nil {
		return fmt.Errorf("store: %s: %w: %s: %w; %s", op, ErrCorrupt, info.Path, err, advice)
	}
	// Pebble has no sentinel error for a file whose size differs from that in the MANIFEST. It reports ErrDBNotPristine if the marker
	// of the format is missing, and io.EOF if a table is truncated while it is open.
	if pebble.IsCorruptionError(err) || isNotExist(err) || errors.Is(err, pebble.ErrDBNotPristine) || errors.Is(err, io.EOF) ||
		strings.Contains(err.Error(), "object size mismatch") {
		return fmt.Errorf("store: %s: %w: %s: %w; %s", op, ErrCorrupt, s.options.Dir, err, advice)
	}
	if errors.Is(err, syscall.EAGAIN) || strings.Contains(err.Error(), "lock held by current process") {
		return fmt.Errorf("store: %s: %s is in use, by another process or twice in this one: %w", op, s.options.Dir, err)
	}
	return fmt.Errorf("store: %s: %s: %w", op, s.options.Dir, err)
}

// recovered converts a panic in Pebble into an error in *err, and reports corruption to Options.Damaged. It must be deferred
// around every call into Pebble.
func (s *Store) recovered(op string, err *error) {
	r := recover()
	if r == nil {
		if *err != nil {
			*err = s.noteDamage(*err)
		}
		return
	}
	cause, ok := r.(error)
	var failed *fatalError
	switch {
	case !ok:
		cause = fmt.Errorf("%v", r)
	case errors.Is(cause, pebble.ErrClosed):
		*err = ErrClosed
		return
	case errors.As(cause, &failed):
		*err = fmt.Errorf("store: %s: %w", op, failed)
		return
	}
	// Pebble trusts tables with valid checksums, and panics if their contents are inconsistent.
	*err = s.noteDamage(fmt.Errorf("store: %s: %w: %s: %w; %s", op, ErrCorrupt, s.options.Dir, cause, advice))
}

// await runs a call that waits for Pebble's background goroutines, and returns its error. If the store fails first, await
// abandons the call, which may never return, and returns the failure.
func (s *Store) await(op string, call func() error) error {
	done := make(chan error, 1)
	go func() {
		var err error
		defer func() { done <- err }()
		defer s.recovered(op, &err)
		err = s.explain(op, call())
	}()
	select {
	case err := <-done:
		return err
	case <-s.failing:
		return fmt.Errorf("store: %s: %w", op, s.failed.Load())
	}
}

// fail marks the store as failed, so that all later calls fail, and returns the first failure. The first call logs the message
// and calls Options.Fatal.
func (s *Store) fail(message string) *fatalError {
	e := &fatalError{message: message}
	if s.failed.CompareAndSwap(nil, e) {
		s.options.Logger.Error("store failed: the process should end; the next start recovers",
			"dir", s.options.Dir, "error", message)
		close(s.failing)
		s.options.Fatal(e)
	}
	return s.failed.Load()
}

// failure returns the error that made the store fail, or nil.
func (s *Store) failure() error {
	if e := s.failed.Load(); e != nil {
		return e
	}
	return nil
}

// usable returns an error if the store has failed or is closed, in which case Pebble must not be called.
func (s *Store) usable() error {
	if e := s.failed.Load(); e != nil {
		return fmt.Errorf("store: %w", e)
	}
	if s.closed.Load() {
		return ErrClosed
	}
	return nil
}

// pebbleLogger is the store's pebble.Logger. It drops informational messages; eventListener logs the events that matter to
// operators.
type pebbleLogger struct{ store *Store }

func (l pebbleLogger) Infof(string, ...any) {}

func (l pebbleLogger) Errorf(format string, args ...any) {
	l.store.options.Logger.Error(fmt.Sprintf(format, args...), "dir", l.store.options.Dir)
}

// Fatalf handles an unrecoverable error, typically a failed write of the MANIFEST. It does not return.
func (l pebbleLogger) Fatalf(format string, args ...any) { l.store.fatal(fmt.Sprintf(format, args...)) }

// fatal marks the store as failed. It must not return, because Pebble would continue, and might remove tables that the MANIFEST
// already lists. If Options.Fatal returns, fatal panics on a goroutine that entered through the store's API, where recovered
// catches the panic. On one of Pebble's goroutines a panic would crash the process, so fatal calls runtime.Goexit instead. This
// is why calls that wait for those goroutines use await.
func (s *Store) fatal(message string) {
	e := s.fail(message)
	if calledByStore() {
		panic(e)
	}
	runtime.Goexit()
}

// calledByStore reports whether fatal was reached from Open or from a method of Store, View or Iter.
func calledByStore() bool {
	return isCalledBy("engine/store.(*Store).", "engine/store.Open", "engine/store.(*Iter).", "engine/store.(*View).")
}

// isCalledBy reports whether the name of a function on the stack contains one of the texts. It skips its caller and
// the caller of that.
func isCalledBy(texts ...string) bool {
	var pcs [128]uintptr
	frames := runtime.CallersFrames(pcs[:runtime.Callers(4, pcs[:])])
	for {
		frame, more := frames.Next()
		if slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(frame.Function, text) }) {
			return true
		}
		if !more {
			return false
		}
	}
}

func isNoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

func isNotExist(err error) bool { return errors.Is(err, fs.ErrNotExist) }
