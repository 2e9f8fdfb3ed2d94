package node

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
)

// diskRoom tracks how much more the node can write, so that alerts can fire before the disk is full. Data that
// evictions can remove is no reason for an alert.
type diskRoom struct {
	left, total atomic.Int64 // bytes; total is 0 while it is unknown
}

// update recomputes the remaining space from the usage that cannot be evicted, and the bound. It uses the file system's
// free space, or the distance to the bound if that is nearer.
func (r *diskRoom) update(d *disk, neverEvicts bool, used, bound int64) {
	left, of := int64(0), d.size
	if of > 0 {
		free, err := d.free()
		if err != nil {
			return // measureDisk has logged the error
		}
		left = free
	}
	nearer := bound-used < left
	if !neverEvicts { // a bound that eviction maintains must not hide a file system that others fill
		nearer = float64(bound-used)*float64(of) < float64(left)*float64(bound)
	}
	if bound > 0 && (of == 0 || nearer) {
		left, of = max(bound-used, 0), bound
	}
	r.left.Store(left)
	r.total.Store(of)
}

// evictableSurveyInterval is how often the evictable part of a shard's data is determined.
const evictableSurveyInterval = time.Second

// evictableData is the size of a shard's data, and the part of it that no policy evicts.
type evictableData struct {
	total, kept atomic.Int64  // bytes
	surveyAt    time.Duration // uptime; only limitDatabases uses it
}

// unevictableUsage returns the part of the disk usage that eviction cannot free.
func (n *Node) unevictableUsage(used int64) int64 {
	if p := n.policy.Load(); p == nil || !p.evicts {
		return used
	}
	var total, kept int64
	for _, sh := range n.Local() {
		size := sh.evictable.total.Load()
		if total += size; sh.nothingToEvictOnDisk.Load() {
			kept += size
		} else {
			kept += min(sh.evictable.kept.Load(), size)
		}
	}
	return int64(float64(used) * float64(kept) / float64(max(total, 1)))
}

// surveyEvictableData occasionally starts to update Shard.evictable.
func (sh *Shard) surveyEvictableData(p *evictionPolicy) {
	e, keys := &sh.evictable, sh.Engine.Keys()
	if now := sh.Node.uptime(); p.evicts && now >= e.surveyAt && !sh.Engine.Behind() {
		e.surveyAt = now + evictableSurveyInterval
		sh.startJob(jobMeasureEvictable, func(context.Context) {
			feeds, _ := keys.FeedStatuses(keys.Clock()) // the store reports damage by itself
			total, kept := unevictableBytes(p, keys.DatabaseSizes(), feeds)
			e.total.Store(total)
			e.kept.Store(kept)
		})
	}
}

// unevictableBytes returns the total size of the databases, and the part that their policies do not evict. Under a volatile
// policy, it assumes that keys with and without a TTL have the same average size.
func unevictableBytes(p *evictionPolicy, sizes []keyspace.DatabaseSize, feeds []keyspace.FeedStatus) (total, kept int64) {
	var streams [keyspace.Databases]int64
	for _, f := range feeds {
		for _, s := range f.Streams {
			streams[f.DB] += s.Bytes
		}
	}
	for db, s := range sizes {
		evictable := max(s.Bytes-streams[db], 0)
		switch d := p.database(db); {
		case !d.evicts:
			evictable = 0
		case d.rule.Timed:
			evictable = int64(float64(evictable) * float64(s.Timed+s.Remnants) / float64(max(s.Keys+s.Remnants, 1)))
		}
		total, kept = total+s.Bytes, kept+s.Bytes-evictable
	}
	return total, kept
}

// DiskUsage returns the bytes that the stores, the search indexes and the log occupy.
func (n *Node) DiskUsage() int64 { return n.diskUsage() }

// DiskRoom returns the bytes that can still be written, and the capacity that they are part of. of is 0 if unknown.
func (n *Node) DiskRoom() (left, of int64) { return n.Disk.room.left.Load(), n.Disk.room.total.Load() }
