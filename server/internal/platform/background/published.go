package background

import (
	"time"

	"github.com/larder-db/larder/internal/lock"
)

// maxCollectWait is how long a reader of a Published waits for a collection whose source is busy.
const maxCollectWait = 10 * time.Millisecond

// Published holds statistics whose collection can block, as on a lock that a long command holds. Readers get a new value if they
// can, and otherwise the last one. At most one collection runs at a time.
type Published[T any] struct {
	load func() T
	busy func() bool

	mu struct {
		lock.Leaf
		last    T
		running *collection
		closed  bool
	}
}

type collection struct {
	begun time.Time
	done  chan struct{}
}

// Init prepares p. load returns the current value, which readers share and must not modify. busy reports whether the source is
// doing long work; otherwise a slow collection only lacks a CPU, and readers wait for it.
func (p *Published[T]) Init(load func() T, busy func() bool) {
	p.load, p.busy = load, busy
}

// Close waits for the running collection, and prevents further ones. Readers such as HTTP handlers may outlive it, and get the last value.
func (p *Published[T]) Close() {
	p.mu.Lock()
	p.mu.closed = true
	c := p.mu.running
	p.mu.Unlock()
	if c != nil {
		<-c.done
	}
}

// Set replaces the last value by one that the caller has collected.
func (p *Published[T]) Set(value *T) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.last = *value
}

// Refresh starts a collection unless one is running. It does not wait.
func (p *Published[T]) Refresh() { p.begin() }

// Get returns a value that was collected after the call began, or the last one if the source is busy for too long.
func (p *Published[T]) Get() T {
	c, isNew := p.begin()
	if p.await(c) && !isNew {
		c, _ = p.begin()
		p.await(c)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.last
}

// begin returns the running collection, and whether this call has started it. After Close, c is nil.
func (p *Published[T]) begin() (c *collection, isNew bool) {
	p.mu.Lock()
	isNew = p.mu.running == nil && !p.mu.closed
	if isNew {
		p.mu.running = &collection{begun: time.Now(), done: make(chan struct{})}
	}
	c = p.mu.running
	p.mu.Unlock()
	if isNew {
		go p.collect(c)
	}
	return c, isNew
}

func (p *Published[T]) collect(c *collection) {
	value := p.load()
	p.mu.Lock()
	p.mu.last, p.mu.running = value, nil
	p.mu.Unlock()
	close(c.done)
}

// await waits for a collection, if there is one, and reports whether it has ended.
func (p *Published[T]) await(c *collection) bool {
	if c == nil {
		return false
	}
	timer := time.NewTimer(maxCollectWait - time.Since(c.begun))
	defer timer.Stop()
	for {
		select {
		case <-c.done:
			return true
		case <-timer.C:
			if p.busy() {
				return false
			}
			timer.Reset(maxCollectWait)
		}
	}
}
