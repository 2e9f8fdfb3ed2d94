// Package tokens verifies the JSON Web Tokens that clients send as passwords, and holds the issuer's public keys.
//
//	tokens.go  the Verifier, and the reloading of its keys
//	verify.go  the checks of a token, which follow RFC 8725
//	keys.go    parsing of key sets
//	source.go  reading a key set from a file or a URL
//
// Invariants:
//
//   - Keys come only from jwt-keys. No part of a token selects a file or a URL.
//   - The directives and the keys are replaced together, so one issuer's keys never verify the tokens of another.
//   - A key set that cannot be loaded, or has no usable key, never replaces the keys in use.
//   - Errors contain no part of a token.
package tokens

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/platform/background"
)

const (
	// minReloadInterval is the time between two reads of a file, and the minimum between two requests to a URL.
	minReloadInterval = 10 * time.Second
	// urlReloadInterval is the time between two requests to a URL, unless one fails or a token needs an unknown key.
	urlReloadInterval = 5 * time.Minute
)

// Verifier verifies tokens under the jwt-* directives. It is safe for concurrent use.
type Verifier struct {
	log   *slog.Logger
	clock func() time.Time

	state     atomic.Pointer[state]
	keyMissed atomic.Bool   // since the last reload began, no key has verified some token
	wake      chan struct{} // notifies reloadLoop of that
	attempted chan struct{} // closed once the first attempt to load the keys has ended

	ctx     context.Context
	stop    context.CancelFunc
	running sync.WaitGroup
}

// state is an immutable snapshot of the directives and the keys that were loaded under them.
type state struct {
	settings config.JWT
	keys     keySet
	loadedAt time.Time // when keys was last read successfully, or else when the Verifier was opened
	err      error     // of the last attempt to load the keys
}

// Check returns an error if a file that the directives name cannot be used. It requests no URL.
func Check(j config.JWT) error {
	_, err := loadLocal(j)
	return err
}

// Open returns a Verifier, which the caller must close. It fails as Check does, and requests a URL in the background.
// clock determines whether tokens have expired.
func Open(j config.JWT, clock func() time.Time, log *slog.Logger) (*Verifier, error) {
	keys, err := loadLocal(j)
	if err != nil {
		return nil, err
	}
	v := &Verifier{log: log, clock: clock, wake: make(chan struct{}, 1), attempted: make(chan struct{})}
	v.ctx, v.stop = context.WithCancel(context.Background())
	v.state.Store(&state{settings: j, keys: keys, loadedAt: time.Now()})
	v.logKeys(keySet{}, keys)
	v.running.Go(v.reloadLoop)
	return v, nil
}

// Close stops the reloading of keys. It may be called more than once.
func (v *Verifier) Close() {
	v.stop()
	v.running.Wait()
}

// Enabled reports whether tokens are configured.
func (v *Verifier) Enabled() bool { return v.state.Load().settings.Enabled() }

// Now returns the time that Identity.Expires must be compared with.
func (v *Verifier) Now() time.Time { return v.clock() }

// Configure loads the keys under new directives, and then applies both. If it fails, nothing changes.
func (v *Verifier) Configure(j config.JWT) error {
	if err := j.Validate(); err != nil {
		return err
	}
	keys, err := load(v.ctx, j)
	if err != nil {
		return err
	}
	v.logKeys(v.state.Swap(&state{settings: j, keys: keys, loadedAt: time.Now()}).keys, keys)
	return nil
}

// Status describes the keys in use. It is zero unless tokens are configured.
type Status struct {
	Keys int
	Age  time.Duration // since the keys were last read successfully, or else since the start
	Err  error         // of the last attempt to read them
}

// Status returns the state of the keys.
func (v *Verifier) Status() Status {
	s := v.state.Load()
	if !s.settings.Enabled() {
		return Status{}
	}
	return Status{Keys: len(s.keys.usable), Age: time.Since(s.loadedAt), Err: s.err}
}

// requestReload asks for a reload as soon as minReloadInterval allows.
func (v *Verifier) requestReload() {
	v.keyMissed.Store(true)
	background.Signal(v.wake)
}

// reloadLoop keeps the keys current until the Verifier is closed.
func (v *Verifier) reloadLoop() {
	if v.state.Load().settings.KeysAreRemote() {
		v.reload()
	}
	close(v.attempted)
	lastAttempt := time.Now()
	for {
		delay := minReloadInterval - time.Since(lastAttempt)
		if delay <= 0 {
			if v.reloadIsDue() {
				v.reload()
				lastAttempt = time.Now()
			}
			delay = minReloadInterval
		}
		select {
		case <-time.After(delay):
		case <-v.wake:
		case <-v.ctx.Done():
			return
		}
	}
}

func (v *Verifier) reloadIsDue() bool {
	s := v.state.Load()
	if !s.settings.KeysAreRemote() {
		return s.settings.Enabled()
	}
	return s.err != nil || v.keyMissed.Load() || time.Since(s.loadedAt) >= urlReloadInterval
}

// reload reads the keys once. It discards the result if the directives have changed concurrently.
func (v *Verifier) reload() {
	v.keyMissed.Store(false)
	old := v.state.Load()
	keys, err := load(v.ctx, old.settings)
	next := &state{settings: old.settings, keys: keys, loadedAt: time.Now()}
	if err != nil {
		next.keys, next.loadedAt, next.err = old.keys, old.loadedAt, err
	}
	if v.ctx.Err() != nil || !v.state.CompareAndSwap(old, next) {
		return
	}
	switch {
	case err == nil && old.err != nil:
		v.logKeys(keySet{}, keys)
	case err == nil:
		v.logKeys(old.keys, keys)
	case old.err == nil: // INFO has the later errors
		v.log.Warn("cannot load the keys for tokens; retrying, and keeping any previous keys", "keys", len(old.keys.usable), "error", err)
	}
}

// logKeys logs a key set that differs from the previous one.
func (v *Verifier) logKeys(old, keys keySet) {
	if keys.hash == old.hash || len(keys.usable) == 0 {
		return
	}
	v.log.Info("loaded the keys for tokens", "keys", len(keys.usable))
	if keys.faulty != nil {
		v.log.Warn("jwt-keys has keys that cannot be used; tokens that are signed with them are rejected", "first", keys.faulty)
	} else if keys.skipped != nil {
		v.log.Info("jwt-keys has keys that are not used", "first", keys.skipped)
	}
}
