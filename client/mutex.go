package client

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"time"
)

// Mutex is a distributed lock. It is stored as a key whose value identifies the holder.
type Mutex struct {
	// Life is the lock's TTL: how long it stays locked after its holder dies. The default is 10 seconds. Set it before
	// the first Lock.
	Life time.Duration

	db  *DB
	key string
}

// defaultLockLife is the default of Mutex.Life.
const defaultLockLife = 10 * time.Second

// Mutex returns the lock with the given name, which is also its key.
func (db *DB) Mutex(name string) *Mutex { return &Mutex{Life: defaultLockLife, db: db, key: name} }

// Do acquires the lock, calls work, and releases the lock. The context of work is cancelled when ctx is done or the
// lock may have been lost; in the latter case context.Cause returns ErrLost. Store token with the data that work
// writes; see Lock.Token. Do returns the errors of work and of the lock, joined.
func (m *Mutex) Do(ctx context.Context, work func(ctx context.Context, token int64) error) (err error) {
	l, err := m.Lock(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.Unlock()) }() // even if work panics
	inside, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(l.ctx, func() { cancel(context.Cause(l.ctx)) })()
	return work(inside, l.token)
}

// Lock is a held lock. It is renewed automatically until Unlock is called or the DB is closed.
type Lock struct {
	mutex      *Mutex
	link       *link
	life       time.Duration
	owner      string
	token      int64
	heldUntil  time.Time // the lock is certainly held until then; used only by the lock's goroutine
	ctx        context.Context
	cancel     context.CancelCauseFunc
	tried      sync.WaitGroup // done once acquireErr is set
	done       chan struct{}  // closed when the lock's goroutine exits
	acquireErr error          // why the lock was not acquired
	err        error          // the result of Unlock; valid once done is closed
}

// ErrUnlocked is the cause of a lock's context after Unlock.
var ErrUnlocked = errors.New("client: the lock was released")

// Lock waits until the lock is free, and acquires it. Waiters within a process are served in order of arrival. One of
// them at a time waits on the server, which serves processes in order. If ctx is done first, the error wraps the
// context's error and an ErrHeld that identifies the holder.
func (m *Mutex) Lock(ctx context.Context) (*Lock, error) { return m.lock(ctx, true) }

// TryLock acquires the lock if it is free, and returns ErrHeld otherwise.
func (m *Mutex) TryLock(ctx context.Context) (*Lock, error) { return m.lock(ctx, false) }

// lock starts the goroutine that acquires, renews and releases the lock, and waits for the acquisition. The goroutine
// also releases a lock that the server grants after the caller has given up.
func (m *Mutex) lock(ctx context.Context, wait bool) (*Lock, error) {
	l := &Lock{mutex: m, link: m.db.link, life: m.Life, owner: rand.Text(), done: make(chan struct{})}
	if l.life <= 0 {
		l.life = defaultLockLife
	}
	l.ctx, l.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	l.tried.Add(1)
	work := m.db.work
	started := work.startDetachable(func(func()) {
		defer close(l.done)
		err := l.acquire(ctx, wait)
		if work.ctx.Err() != nil && err != nil {
			err = ErrClosed
		}
		l.acquireErr = err
		l.tried.Done()
		if err == nil {
			l.renew()
			l.err = l.release()
			return
		}
		l.cancel(err)
		if _, held := errors.AsType[ErrHeld](err); !held || wait {
			_ = l.release() // the server may have granted it just before the failure
		}
	})
	if !started {
		return nil, ErrClosed
	}
	if l.tried.Wait(); l.acquireErr != nil {
		return nil, l.acquireErr
	}
	return l, nil
}

// acquire acquires the lock, waiting for it if wait is set. After blocking on the server it requests the lock again,
// because only a prompt reply shows how long the lock is certainly held.
func (l *Lock) acquire(ctx context.Context, wait bool) error {
	asked := time.Now()
	h, err := l.link.lockOnce(ctx, l.mutex.key, l.owner, l.life)
	if err == nil && (h.token != 0 || !wait) { // the common case
		return l.recordGrant(h, asked)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(l.mutex.db.work.ctx, cancel)()
	var held ErrHeld
	for answered := err == nil; ; answered = false {
		if !answered {
			asked = time.Now()
			h, err = l.link.lockWithRetry(ctx, l.mutex.key, l.owner, l.life, 0)
		}
		if err != nil && ctx.Err() != nil && held.Owner != "" {
			return fmt.Errorf("%w: %w", ctx.Err(), held)
		}
		if err != nil {
			return fmt.Errorf("client: lock %q: %w", l.mutex.key, err)
		}
		if err = l.recordGrant(h, asked); err == nil || !wait {
			return err
		}
		held = ErrHeld{Owner: h.owner, For: h.left}
		if leave := l.mutex.db.lockQueues.enter(ctx, l.mutex.key); leave != nil {
			l.link.waitForLock(ctx, l.mutex.key, l.owner, l.life)
			leave()
		}
	}
}

// recordGrant stores the token and expiry from the reply to a request sent at asked. It returns ErrHeld if another
// owner holds the lock.
func (l *Lock) recordGrant(h lockReply, asked time.Time) error {
	if h.token == 0 {
		return ErrHeld{Owner: h.owner, For: h.left}
	}
	l.token, l.heldUntil = h.token, asked.Add(h.left)
	return nil
}

// waitForRenewal sleeps until two thirds of the lock's TTL remain. It returns false if the lock is unlocked or the DB
// is closed first.
func (l *Lock) waitForRenewal() bool {
	timer := time.NewTimer(time.Until(l.heldUntil) - l.life*2/3)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-l.mutex.db.work.ctx.Done():
		l.cancel(ErrClosed)
	case <-l.ctx.Done():
	}
	return false
}

// renew renews the lock periodically until it is lost or unlocked, or the DB is closed.
func (l *Lock) renew() {
	for l.waitForRenewal() {
		asked := time.Now()
		ctx, cancel := context.WithDeadline(l.ctx, l.heldUntil)
		stop := context.AfterFunc(l.mutex.db.work.ctx, func() { l.cancel(ErrClosed) })
		h, err := l.link.lockWithRetry(ctx, l.mutex.key, l.owner, l.life, l.token)
		stop()
		cancel()
		if l.ctx.Err() != nil {
			return
		}
		if err != nil || h.token != l.token {
			l.cancel(ErrLost)
			return
		}
		l.heldUntil = asked.Add(h.left)
	}
}

// release releases the lock on the server, with retries. It returns ErrLost if the lock was no longer held.
func (l *Lock) release() error {
	held, unknown, err := l.link.releaseOnce(l.mutex.key, l.owner)
	if err != nil {
		held, err = l.releaseWithRetry()
		held = held || unknown
	}
	switch {
	case context.Cause(l.ctx) == ErrLost || err == nil && !held:
		return ErrLost
	case err != nil:
		return fmt.Errorf("client: could not release the lock %q, which will expire: %w", l.mutex.key, err)
	}
	return nil
}

// releaseWithRetry retries the release for up to the lock's TTL, or for one more timeout once the DB is closing. held
// reports that the lock was still held.
func (l *Lock) releaseWithRetry() (held bool, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), l.life)
	defer cancel()
	defer context.AfterFunc(l.mutex.db.work.ctx, func() {
		sleep(ctx, l.link.timeout)
		cancel()
	})()
	return l.link.release(ctx, l.mutex.key, l.owner)
}

// Token returns the fencing token, which increases with every holder of the lock. Store it with the protected data, and
// reject writes with a smaller token. A holder that has not yet noticed the loss of its lock then cannot do harm.
func (l *Lock) Token() int64 { return l.token }

// Context returns a context that is cancelled when the lock is released or may have been lost. context.Cause then
// returns ErrUnlocked, ErrLost, or ErrClosed if the DB was closed. It has the values of the context passed to Lock, but
// is not cancelled with it.
func (l *Lock) Context() context.Context { return l.ctx }

// Unlock releases the lock. It returns ErrLost if the lock was not held the whole time. Further calls return the same
// result.
func (l *Lock) Unlock() error {
	l.cancel(ErrUnlocked)
	<-l.done
	return l.err
}
