// Package traffic counts the requests of a node that depend on the placement of databases, for the check before a move or a
// spread (cluster/traffic.go). Outside a watch, a request costs one atomic load.
package traffic

import (
	"maps"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/lock"
)

// maxClasses is the number of counters from which new ones have no command and user. The databases bound the remaining ones.
const maxClasses = 1024

// Recorder holds the counts of a node. The zero value is ready, and safe for concurrent use.
type Recorder struct {
	watch    atomic.Pointer[Watch] // nil unless a watch is running, or has just ended
	requests [keyspace.Databases]atomic.Int64

	mu struct {
		lock.Leaf
		counts map[cluster.TrafficClass]int64
	}
}

// Watch is a period in which requests are counted. It is immutable.
type Watch struct {
	recorder  *Recorder
	databases cluster.DatabaseSet
	end       time.Time
}

// Watching returns the current watch, or nil.
func (r *Recorder) Watching() *Watch {
	if r.watch.Load() == nil {
		return nil
	}
	return r.unexpiredWatch()
}

func (r *Recorder) unexpiredWatch() *Watch {
	w := r.watch.Load()
	if w != nil && time.Now().After(w.end) {
		r.watch.CompareAndSwap(w, nil)
		return nil
	}
	return w
}

// CountRequest counts a request in a database, whether or not it has a dependency.
func (w *Watch) CountRequest(db int) {
	if w.databases.Has(db) {
		w.recorder.requests[db].Add(1)
	}
}

// Count counts a request with a dependency, if that concerns the watched databases.
func (w *Watch) Count(c cluster.TrafficClass) {
	if !c.Concerns(w.databases) {
		return
	}
	r := w.recorder
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.counts == nil {
		r.mu.counts = map[cluster.TrafficClass]int64{}
	}
	if r.mu.counts[c] == 0 && len(r.mu.counts) >= maxClasses {
		c.Command, c.User = "", ""
	}
	r.mu.counts[c]++
}

// Answer resets the counts and starts a watch as q demands, and returns the counts. Concurrent watches are merged.
func (r *Recorder) Answer(q cluster.TrafficRequest) (t cluster.NodeTraffic) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if q.Reset {
		maps.DeleteFunc(r.mu.counts, func(c cluster.TrafficClass, _ int64) bool { return c.Concerns(q.Databases) })
		for db := range q.Databases.All() {
			r.requests[db].Store(0)
		}
	}
	if q.Watch > 0 {
		next := &Watch{r, q.Databases, time.Now().Add(q.Watch)}
		if w := r.Watching(); w != nil {
			if next.databases = next.databases.Union(w.databases); w.end.After(next.end) {
				next.end = w.end
			}
		}
		r.watch.Store(next)
	}
	for db := range q.Databases.All() {
		t.Requests += r.requests[db].Load()
	}
	for c, n := range r.mu.counts {
		if c.Concerns(q.Databases) {
			t.Counts = append(t.Counts, cluster.TrafficCount{TrafficClass: c, Count: n})
		}
	}
	return t
}
