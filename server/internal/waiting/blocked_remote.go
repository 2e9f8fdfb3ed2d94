package waiting

import (
	"slices"

	"github.com/larder-db/larder/server/internal/forwarding/mux"
)

// An element, a stream entry or a lock that is taken for the client of a frozen node is lost. A waiter of another node is
// therefore served only while its link is mux.Responsive:
//
//   - If the state is Unknown, the link is probed, and the waiter's elements are reserved until the outcome. Passing the
//     waiter over at once would starve it, because the link of an idle worker is nearly always quiet. The waiters behind it
//     keep their order. Only a client that has found the key filled takes one of the remaining elements at once.
//   - If it is Silent, later waiters go first. The key is examined again at the next sign of life.

// queueLinks is a queue's knowledge of the links of its waiters.
type queueLinks struct {
	watched []*mux.LivenessMonitor // a change of their state marks the queue ready
	// confirmed links have been Responsive since the queue became ready. They count as such until Serve has examined it, which
	// may take longer than a sign of life is valid.
	confirmed []*mux.LivenessMonitor
}

// linkWatch is a call of Monitor.Watch that must wait until Waiters.mu is released.
type linkWatch struct {
	queue *queue
	link  *mux.LivenessMonitor
	seen  mux.Liveness
}

// checkLinkLocked returns the state of a waiter's link. Unless that is Responsive, it watches the link for q, and the caller
// must call startWatches after unlocking.
func (r *Waiters) checkLinkLocked(q *queue, w *Waiter) mux.Liveness {
	link := w.Client.Link()
	state := link.State()
	if state == mux.Responsive || state == mux.Unknown && slices.Contains(q.links.confirmed, link) {
		return mux.Responsive
	}
	if !slices.Contains(q.links.watched, link) {
		q.links.watched = append(q.links.watched, link)
		r.mu.newWatches = append(r.mu.newWatches, linkWatch{q, link, state})
		r.anyNewWatches.Store(true)
	}
	return state
}

// probeFromLocked checks the links of up to count waiters, beginning at p, so that their probes overlap.
func (r *Waiters) probeFromLocked(p *queueNode, count int64) {
	for n := min(count, maxRidesPerWrite); p != nil && n > 0; n-- {
		r.checkLinkLocked(p.queue, p.waiter)
		p = p.next
	}
}

// confirmLocked records that a link is Responsive now. link may be nil.
func (q *queue) confirmLocked(link *mux.LivenessMonitor) {
	if link != nil && !slices.Contains(q.links.confirmed, link) {
		q.links.confirmed = append(q.links.confirmed, link)
	}
}

// startWatches starts the watches that checkLinkLocked has requested. A call of Serve must follow, as it does after each entry.
func (r *Waiters) startWatches() {
	if !r.anyNewWatches.Load() {
		return
	}
	r.mu.Lock()
	list := r.mu.newWatches
	r.mu.newWatches = nil
	r.anyNewWatches.Store(false)
	r.mu.Unlock()
	for _, x := range list {
		if s := x.link.Watch(x.seen, func(s mux.Liveness) { r.serveAfterProbe(x, s) }); s != x.seen {
			r.linkChanged(x, s)
		}
	}
}

// serveAfterProbe examines a queue again when the state of a link has changed.
func (r *Waiters) serveAfterProbe(x linkWatch, s mux.Liveness) {
	if !r.group.Use() {
		return
	}
	defer r.group.Unuse()
	r.linkChanged(x, s)
	r.Serve()
}

// linkChanged ends a watch, and marks its queue ready.
func (r *Waiters) linkChanged(x linkWatch, s mux.Liveness) {
	r.mu.Lock()
	defer r.mu.Unlock()
	q := x.queue
	q.links.watched = slices.DeleteFunc(q.links.watched, func(m *mux.LivenessMonitor) bool { return m == x.link })
	if s == mux.Responsive {
		q.confirmLocked(x.link)
	}
	if q.first != nil {
		r.markReadyLocked(q)
	}
}
