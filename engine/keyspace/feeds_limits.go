package keyspace

import (
	"cmp"
	"math"
	"math/bits"
	"slices"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// Feeds are never evicted, so they must not crowd out the keys of a cache. Besides the limits of its definition, a feed
// in a database that evicts has a quota: the feeds of the database share half of its size limit, or of the node's. The
// node's limit is not replicated, so the leader logs the resulting quotas (SetFeedQuotas).
//
// Each shard has a share of a quota, which falls when slots or replicas move. A share therefore trims only acknowledged
// records. Others go when one shard holds the whole quota, or when its leader finds that all together do (ShrinkFeed).
//
// At every limit the oldest records go first. A rejecting feed trims only acknowledged ones, and then refuses writes.

const (
	// maxTrimSlack is the number of records that are trimmed together, because trimming one moves a whole leaf.
	maxTrimSlack = 256
	// maxHeadroom is the distance from a size limit at which trimming starts, in bytes.
	maxHeadroom = 64 << 10
	// maxTrimBytes bounds the work of trimming a stream by its size. The leader proposes further steps.
	maxTrimBytes = 8 << 20
)

// trimSlack returns by how many records a stream's length may differ from MaxLen.
func (d *FeedDefinition) trimSlack() int64 { return min(d.MaxLen/16, maxTrimSlack) }

// lowestLimit returns the lower of two limits, where 0 means none.
func lowestLimit(a, b int64) int64 { return min(cmp.Or(a, b), cmp.Or(b, a)) }

// FeedQuota limits the total size of a feed's streams, in bytes. The zero value means no limit.
type FeedQuota struct {
	Whole int64 // for all shards of the cluster or node; independent of their number and their slots
	Share int64 // the part of one shard
}

// databaseQuota returns the quota that a feed has from the limit of its database.
func (ks *Keyspace) databaseQuota(set *FeedSet, f *feed) FeedQuota {
	limit := ks.DatabaseLimit(f.DB)
	if !limit.Evicts || limit.Bytes == 0 {
		return FeedQuota{}
	}
	parts := 2 * int64(bits.OnesCount32(uint32(set.byDB[f.DB])))
	return FeedQuota{Whole: max(limit.Whole/parts, 1), Share: max(limit.Bytes/parts, 1)}
}

// feedQuota combines the quotas of a feed's database and of the node.
func (ks *Keyspace) feedQuota(set *FeedSet, f *feed) FeedQuota {
	q := ks.databaseQuota(set, f)
	return FeedQuota{Whole: lowestLimit(q.Whole, f.nodeQuota.Whole), Share: lowestLimit(q.Share, f.nodeQuota.Share)}
}

// excessBytes returns the bytes that must be trimmed to stay clear of a limit.
func excessBytes(size, limit int64) int64 {
	if limit == 0 {
		return 0
	}
	return size - limit + min(limit/16, maxHeadroom)
}

// oldestRecords returns the number of records to trim in order to free some bytes. It leaves out the latest records,
// and unacknowledged ones if keepsUnread is set.
func oldestRecords(s *collection.Stream, bytes int64, keepsUnread bool) int {
	if bytes <= 0 {
		return 0
	}
	limit := math.MaxInt
	if keepsUnread {
		if limit = acknowledged(s); limit == 0 {
			return 0
		}
	}
	return min(s.Leading(min(bytes, maxTrimBytes)), limit)
}

// applyMaxBytes trims an active stream that approaches its size limit.
func (t *feedTracker) applyMaxBytes(f *feed, s *collection.Stream) {
	q := t.tx.ks.feedQuota(t.set, f)
	if q.Share < q.Whole {
		t.trim(f, s, oldestRecords(s, excessBytes(s.Size(), q.Share), true))
	}
	t.trim(f, s, oldestRecords(s, excessBytes(s.Size(), lowestLimit(f.MaxBytes, q.Whole)), f.Reject))
}

// applyMaxLen trims a stream that has outgrown MaxLen.
func (t *feedTracker) applyMaxLen(f *feed, s *collection.Stream) {
	switch excess := int64(s.Len()) - f.MaxLen; {
	case excess <= f.trimSlack():
	case !f.Reject:
		t.trim(f, s, int(excess))
	case excess%(f.trimSlack()+1) == 0: // the records of expiry and eviction are never refused
		t.trim(f, s, min(int(excess), acknowledged(s)))
	}
}

// trim removes the n oldest records of the stream that openStream has opened.
func (t *feedTracker) trim(f *feed, s *collection.Stream, n int) {
	if n <= 0 {
		return
	}
	s.Trim(n)
	if r := t.tx.notify.recorder; r != nil {
		r.RecordsTrimmed(f.DB, t.streamKey, s.Len())
	}
	t.notifyStream(f.DB, t.streamKey, eventTrimmed)
}

// oldestUnacknowledged returns the lowest ID that some consumer group has not read, or has not acknowledged. Without
// groups, that is the lowest of all IDs.
func oldestUnacknowledged(s *collection.Stream) (oldest value.EntryID) {
	first := true
	for _, g := range s.Groups() {
		id, ok := g.Last.Next()
		if !ok {
			id = g.Last
		}
		for p := range s.PendingFrom(g, value.EntryID{}) {
			if p.ID.Compare(id) < 0 {
				id = p.ID
			}
			break
		}
		if first || id.Compare(oldest) < 0 {
			oldest, first = id, false
		}
	}
	return oldest
}

// acknowledged returns the number of records at the start of a stream that all its groups have acknowledged.
func acknowledged(s *collection.Stream) int { return s.Before(oldestUnacknowledged(s)) }

// FullFeed returns the name of a feed that refuses a write to key, or "". It first makes room by trimming acknowledged
// records. A feed that has admitted one write of a transaction or script admits the others too.
func (tx *Tx) FullFeed(db int, key []byte) (name string) {
	t := tx.feeds
	if m := t.set.candidates(db, key); m == 0 || m&t.set.rejecting&^t.admitted == 0 {
		return ""
	}
	matching, _ := t.set.match(db, key)
	for m := matching & t.set.rejecting &^ t.admitted; m != 0; m &= m - 1 {
		if f := t.set.all[m.first()]; f.active != "" && !t.makeRoom(f, t.tailOf(m.first())) {
			return f.Name
		}
		t.admitted |= m & -m
	}
	return ""
}

// makeRoom reports whether a rejecting feed can take a record. At a limit, it trims acknowledged records first.
func (t *feedTracker) makeRoom(f *feed, tail *feedTail) bool {
	maxBytes := lowestLimit(f.MaxBytes, t.tx.ks.feedQuota(t.set, f).Share)
	long, large := f.MaxLen > 0 && int64(tail.Len()) >= f.MaxLen, maxBytes > 0 && tail.Size() >= maxBytes
	if !long && !large {
		return true
	}
	defer t.endSide(&t.writer)
	s := t.openStream(f.DB, f.active)
	if long {
		t.trim(f, s, min(s.Len()-int(f.MaxLen-f.trimSlack())+1, acknowledged(s)))
	}
	t.applyMaxBytes(f, s)
	return (!long || int64(s.Len()) < f.MaxLen) && !isFilled(s, maxBytes)
}

// isFilled reports whether a stream has reached a size limit, and its oldest record is unacknowledged.
func isFilled(s *collection.Stream, maxBytes int64) bool {
	return maxBytes > 0 && s.Size() >= maxBytes && s.Len() > 0 && acknowledged(s) == 0
}

// outdated returns the number of records at the start of a stream that Retain allows to trim at the time now.
func (d *FeedDefinition) outdated(s *collection.Stream, now int64) int {
	if now -= s.TimeShift(); d.Retain == 0 || now <= d.Retain {
		return 0
	}
	n := s.Before(value.EntryID{Ms: uint64(now - d.Retain)})
	if n > 0 && d.Reject {
		n = min(n, acknowledged(s))
	}
	return n
}

// visitStreams opens those of a feed's streams that are in owned slots for trimming, the active one last.
func (t *feedTracker) visitStreams(f *feed, visit func(s *collection.Stream)) {
	idle := slices.DeleteFunc(slices.Clone(f.streams), func(key string) bool { return key == f.active })
	for _, key := range append(idle, f.active) {
		if key != "" && t.tx.OwnsIn(f.DB, []byte(key)) {
			visit(t.openStream(f.DB, key))
			t.endSide(&t.writer)
		}
	}
}

// TrimFeeds removes the records that are older than their feed's Retain, and takes one step towards the size limits. It
// returns the number of removed records.
func (tx *Tx) TrimFeeds() (removed int) {
	tx.beforeWrite()
	t := tx.feeds
	for _, f := range tx.Feeds().list() {
		trim := func(s *collection.Stream, n int) { t.trim(f, s, n); removed += n }
		var total int64
		t.visitStreams(f, func(s *collection.Stream) {
			trim(s, f.outdated(s, tx.now))
			trim(s, oldestRecords(s, excessBytes(s.Size(), f.MaxBytes), f.Reject))
			total += s.Size()
		})
		// Unacknowledged records go only if no stream has acknowledged ones.
		q := tx.ks.feedQuota(t.set, f)
		n, _ := t.freeBytes(f, excessBytes(total, q.Share), true)
		if n == 0 {
			n, _ = t.freeBytes(f, excessBytes(total, q.Whole), f.Reject)
		}
		removed += n
	}
	return removed
}

// freeBytes takes one step towards trimming some bytes from a feed's streams. It returns the records and bytes removed.
func (t *feedTracker) freeBytes(f *feed, bytes int64, keepsUnread bool) (removed int, freed int64) {
	if bytes <= 0 {
		return 0, 0
	}
	t.visitStreams(f, func(s *collection.Stream) {
		size, n := s.Size(), oldestRecords(s, bytes-freed, keepsUnread)
		t.trim(f, s, n)
		removed, freed = removed+n, freed+size-s.Size()
	})
	return removed, freed
}

// ShrinkFeed takes one step towards trimming some bytes from a feed whose unacknowledged records exceed a whole quota.
// It stops at the shard's share, and returns the bytes that it has freed.
func (tx *Tx) ShrinkFeed(db int, name string, bytes int64) int64 {
	tx.beforeWrite()
	i, exists := tx.Feeds().search(db, name)
	if !exists {
		return 0
	}
	t, f := tx.feeds, tx.Feeds().all[i]
	var total int64
	t.visitStreams(f, func(s *collection.Stream) { total += s.Size() })
	_, freed := t.freeBytes(f, min(bytes, excessBytes(total, tx.ks.feedQuota(t.set, f).Share)), f.Reject)
	return freed
}

// AlterFeed gives a feed the limits of a valid definition, and reports whether that has changed it.
func (tx *Tx) AlterFeed(d FeedDefinition) bool {
	tx.beforeWrite()
	i, exists := tx.Feeds().search(d.DB, d.Name)
	if !exists {
		return false
	}
	old := tx.Feeds().all[i]
	f := old.clone()
	f.MaxValue, f.MaxLen, f.MaxBytes, f.Retain, f.Reject = d.MaxValue, d.MaxLen, d.MaxBytes, d.Retain, d.Reject
	if slices.Equal(f.Encode(), old.Encode()) {
		return false
	}
	tx.putFeed(f)
	tx.feeds.visitStreams(f, func(s *collection.Stream) {
		if n := s.Len() - int(f.MaxLen); f.MaxLen > 0 && f.Reject {
			tx.feeds.trim(f, s, min(n, acknowledged(s)))
		} else if f.MaxLen > 0 {
			tx.feeds.trim(f, s, n)
		}
	})
	return true
}

// SetFeedQuotas sets the quota that each feed of a database has from the node's limit.
func (tx *Tx) SetFeedQuotas(db int, quota FeedQuota) {
	tx.beforeWrite()
	for _, f := range tx.Feeds().list() {
		if f.DB == db && f.nodeQuota != quota {
			f = f.clone()
			f.nodeQuota = quota
			tx.putFeed(f)
		}
	}
}
