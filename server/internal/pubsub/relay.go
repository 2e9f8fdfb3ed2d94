package pubsub

import (
	"context"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/tick"
)

// Relay delivers messages that are published on other nodes, its sources, to this node's clients. It keeps a connection
// to each source, and subscribes there to the names that local clients are subscribed to.
//
//   - A subscription is confirmed to the client only after all sources have acknowledged it, so the client misses no
//     message that is published afterwards. The confirmation does not wait for unreachable sources, and waits at most
//     relayTimeout for the others.
//   - Messages from one source arrive in order. Messages from different sources are not ordered.
//   - Messages that a source publishes while it is disconnected are lost, unless RelayOptions.CatchUp delivers them.
//     After reconnecting, the relay sends all subscriptions again.
//   - After a minute without subscriptions, the relay closes its connections. In a cluster of hundreds of nodes, they
//     would otherwise dominate the use of resources.
type Relay struct {
	hub            *Hub
	opts           RelayOptions
	sourcesChanged chan struct{} // triggers an immediate poll of the sources

	ctx     context.Context
	stop    context.CancelFunc
	running sync.WaitGroup

	mu struct {
		lock.Leaf
		changes   uint64 // number of subscription changes so far
		links     map[string]*link
		sources   []string  // as of the last poll; they have no links while the relay is idle
		main      string    // the result of RelayOptions.Main, as of the last poll
		awaitsAll bool      // likewise for RelayOptions.AwaitsAll
		idleSince time.Time // when a poll first found no subscriptions; zero while there are some
		waiters   []waiter  // oldest first
	}
}

// RelayOptions configures a Relay.
type RelayOptions struct {
	Sources func() []string // returns the nodes that publish messages for this node's clients
	Main    func() string   // if set, returns the only source for which subscriptions wait
	// AwaitsAll, if set, reports whether Main is to be ignored, because clients publish on several nodes.
	AwaitsAll func() bool
	Dial      func(ctx context.Context, node string) (net.Conn, error)
	Counts    bool // whether the sources include this node's clients in their subscriber counts
	Log       *slog.Logger
	// CatchUp, if set, is called when a source has all subscriptions again after a failure. Its new messages wait until the call returns.
	CatchUp func(ctx context.Context, node string)
}

// waiter is a pending call of WhenKnown.
type waiter struct {
	changes  uint64 // number of changes that the sources must acknowledge
	deadline time.Time
	callback func()
}

const (
	relayPollInterval = 100 * time.Millisecond // for changed sources and expired waiters
	relayTimeout      = time.Second            // for dialing, and for waiters
	relayIdleTimeout  = time.Minute            // how long connections stay open without subscriptions
)

// StartRelay starts relaying messages from other nodes. It must be called before the hub has subscribers.
func (h *Hub) StartRelay(o RelayOptions) *Relay {
	r := &Relay{hub: h, opts: o, sourcesChanged: make(chan struct{}, 1)}
	r.ctx, r.stop = context.WithCancel(context.Background())
	r.mu.links = map[string]*link{}
	h.relay = r
	r.running.Go(r.run)
	return r
}

// Close closes all connections and waits for the relay's goroutines. Pending callbacks of WhenKnown are called.
func (r *Relay) Close() {
	r.stop()
	r.running.Wait()
}

// SourcesMoved makes the relay poll its sources immediately. It may be called from any goroutine.
func (r *Relay) SourcesMoved() {
	select {
	case r.sourcesChanged <- struct{}{}:
	default: // a poll is already pending
	}
}

// run polls the sources, updates the links and releases expired waiters, until the relay is closed.
func (r *Relay) run() {
	timer := time.NewTimer(tick.Delay(relayPollInterval))
	defer timer.Stop()
	for r.ctx.Err() == nil {
		if r.opts.Main != nil {
			main, all := r.opts.Main(), r.opts.AwaitsAll != nil && r.opts.AwaitsAll()
			r.mu.Lock()
			r.mu.main, r.mu.awaitsAll = main, all
			r.mu.Unlock()
		}
		r.updateSources(r.opts.Sources(), r.hub.hasClientSubscriptions())
		r.releaseWaiters(time.Now())
		select {
		case <-r.ctx.Done():
		case <-timer.C:
			timer.Reset(tick.Delay(relayPollInterval))
		case <-r.sourcesChanged:
		}
	}
	r.updateSources(nil, false)
	r.releaseWaiters(time.Now())
}

// updateSources records the sources, and keeps a link to each of them if there are subscriptions or were some within
// relayIdleTimeout. Otherwise it stops all links.
func (r *Relay) updateSources(sources []string, subscribed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.sources = sources
	switch now := time.Now(); {
	case subscribed:
		r.mu.idleSince = time.Time{}
	case len(r.mu.links) == 0:
		sources = nil
	case r.mu.idleSince.IsZero():
		r.mu.idleSince = now
	case now.Sub(r.mu.idleSince) >= relayIdleTimeout:
		sources = nil
	}
	r.setLinksLocked(sources)
}

// setLinksLocked starts a link to each source that has none, and stops all links to other nodes.
func (r *Relay) setLinksLocked(sources []string) {
	for node, l := range r.mu.links {
		if !slices.Contains(sources, node) {
			l.stop()
			delete(r.mu.links, node)
		}
	}
	for _, node := range sources {
		if r.mu.links[node] == nil {
			l := &link{relay: r, node: node, wakeWriter: make(chan struct{}, 1), unsent: map[topic]struct{}{}}
			l.ctx, l.stop = context.WithCancel(r.ctx)
			r.mu.links[node] = l
			r.running.Go(l.run)
		}
	}
}

// subscriptionChanged schedules sending a name's current client count to all sources. It starts the links if the relay
// was idle.
func (r *Relay) subscriptionChanged(kind Kind, name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.changes++
	r.mu.idleSince = time.Time{}
	if len(r.mu.links) == 0 && r.ctx.Err() == nil {
		r.setLinksLocked(r.mu.sources) // now, so that the subscription's confirmation waits for the sources
	}
	for _, l := range r.mu.links {
		if l.connected { // a disconnected link sends all subscriptions when it connects
			l.unsent[topic{kind, name}] = struct{}{}
			l.signalWriter()
		}
	}
}

// HasSources reports whether this node relays messages from other nodes.
func (h *Hub) HasSources() bool {
	r := h.relay
	if r == nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.mu.sources) > 0
}

// WhenKnown arranges for then to be called, on another goroutine, once all responsive sources have acknowledged the
// current subscriptions or relayTimeout has passed. If there is nothing to wait for, it returns false and never calls
// then.
func (h *Hub) WhenKnown(then func()) (waits bool) {
	r := h.relay
	if r == nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ackedLocked(r.mu.changes) {
		return false
	}
	r.mu.waiters = append(r.mu.waiters, waiter{r.mu.changes, time.Now().Add(relayTimeout), then})
	return true
}

// ackedLocked reports whether all responsive sources have acknowledged the given number of changes.
func (r *Relay) ackedLocked(changes uint64) bool {
	for _, l := range r.mu.links {
		if !l.unresponsive && l.ackedChanges < changes && (r.opts.Main == nil || r.mu.awaitsAll || l.node == r.mu.main) {
			return false
		}
	}
	return true
}

// markUnresponsiveLocked marks the sources that have not acknowledged the given number of changes. Waiters ignore those
// sources until they reply again.
func (r *Relay) markUnresponsiveLocked(changes uint64) {
	for _, l := range r.mu.links {
		l.unresponsive = l.unresponsive || l.ackedChanges < changes
	}
}

// releaseWaiters removes the waiters whose changes are acknowledged or whose deadlines have passed, and calls their
// callbacks in order. After Close, it releases all waiters.
func (r *Relay) releaseWaiters(now time.Time) {
	r.mu.Lock()
	n := 0
	for ; n < len(r.mu.waiters); n++ {
		w := &r.mu.waiters[n]
		if !now.Before(w.deadline) {
			r.markUnresponsiveLocked(w.changes)
		}
		if r.ctx.Err() == nil && !r.ackedLocked(w.changes) {
			break
		}
	}
	released := slices.Clone(r.mu.waiters[:n])
	r.mu.waiters = slices.Delete(r.mu.waiters, 0, n)
	r.mu.Unlock()
	for _, w := range released {
		w.callback()
	}
}
