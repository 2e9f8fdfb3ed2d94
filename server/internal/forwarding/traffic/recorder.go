// Package traffic counts the requests of a node that depend on the placement of databases, for the check before a move or a
// spread (cluster/status/traffic.go). Outside a watch, a request costs one atomic load. Refused requests are always counted.
package traffic

import (
	"maps"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/lock"
)

// maxClasses is the number of counters from which new ones have no command and user. The databases bound the remaining ones.
const maxClasses = 1024

// Recorder holds the counts of a node. The zero value is ready, and safe for concurrent use.
type Recorder struct {
	Refused atomic.Int64 // calls of CountRefusal

	watch    atomic.Pointer[Watch] // nil unless a watch is running, or has just ended
	requests [keyspace.Databases]atomic.Int64

	mu struct {
		lock.Leaf
		counts   map[status.TrafficClass]int64
		refusals map[status.TrafficClass]refusals
	}
}

// refusals counts the refused requests of a class, until none has come for refusalMemory.
type refusals struct {
	count int64
	last  time.Time
}

const refusalMemory = 24 * time.Hour

// CountRefusal counts a request that has failed because of the current placement.
func (r *Recorder) CountRefusal(c status.TrafficClass) {
	r.Refused.Add(1)
	r.mu.Lock()
	defer r.mu.Unlock()
	c = counterFor(&r.mu.refusals, c)
	r.mu.refusals[c] = refusals{r.mu.refusals[c].count + 1, time.Now()}
}

// counterFor returns the key under which a class is counted, and creates the map if necessary.
func counterFor[V any](counters *map[status.TrafficClass]V, c status.TrafficClass) status.TrafficClass {
	if *counters == nil {
		*counters = map[status.TrafficClass]V{}
	}
	if _, known := (*counters)[c]; !known && len(*counters) >= maxClasses {
		c.Command, c.User = "", ""
	}
	return c
}

// Watch is a period in which requests are counted. It is immutable.
type Watch struct {
	recorder  *Recorder
	databases metadata.DatabaseSet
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
func (w *Watch) Count(c status.TrafficClass) {
	if !c.Concerns(w.databases) {
		return
	}
	r := w.recorder
	r.mu.Lock()
	defer r.mu.Unlock()
	c = counterFor(&r.mu.counts, c)
	r.mu.counts[c]++
}

// Answer resets the counts and starts a watch as q demands, and returns the counts. Concurrent watches are merged.
func (r *Recorder) Answer(q control.TrafficRequest) (t control.NodeTraffic) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if q.Reset {
		maps.DeleteFunc(r.mu.counts, func(c status.TrafficClass, _ int64) bool { return c.Concerns(q.Databases) })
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
			t.Counts = append(t.Counts, status.TrafficCount{TrafficClass: c, Count: n})
		}
	}
	maps.DeleteFunc(r.mu.refusals, func(_ status.TrafficClass, x refusals) bool { return time.Since(x.last) > refusalMemory })
	for c, x := range r.mu.refusals {
		t.Refusals = append(t.Refusals, status.RefusedRequests{TrafficCount: status.TrafficCount{TrafficClass: c, Count: x.count}, AgeSeconds: int64(time.Since(x.last).Seconds())})
	}
	return t
}
