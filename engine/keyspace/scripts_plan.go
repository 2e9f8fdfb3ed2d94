package keyspace

import (
	"hash/maphash"
	"maps"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/lock"
)

// The leader plans how each log entry carries its texts. These are the terms:
//
//	text     the source of a script, or the permissions of its user
//	kept     in the replicated state, so that later entries can name the text by its hash (scripts.go)
//	evicted  dropped from the state, because a new text has exceeded maxKeptScripts or maxKeptBytes
//	crowded  the time in which entries use no hashes, because texts may be evicted
//
// A client that has sent a script's source, or has queued it in a transaction, cannot be told that the script is unknown. A text
// that an entry names by its hash must therefore not be evicted by an entry that precedes it in the log.
//
// Only the leader's entries add texts. It adds none beyond the limits while an entry with a hash may be waiting for its place in
// the log. Once the limits are reached, it stops using hashes, and waits for planWindow before it lets texts be evicted. It uses
// hashes again after another planWindow without evictions.

// planWindow exceeds the time from planning an entry until it has been applied.
const planWindow = time.Minute

// TextForm is the form in which an entry carries a script or the permissions of its user.
type TextForm uint8

// The values of TextForm.
const (
	InFull       TextForm = iota
	InFullToKeep          // the entry also adds the text to the state
	AsHash
)

// textPlanner is the leader's state for PlanText. It is not replicated.
type textPlanner struct {
	crowdedUntil atomic.Int64 // a time.Duration; no hashes are used before it

	mu struct {
		lock.Leaf
		evictsFrom time.Duration
		added      map[string]addedText // by hash; they may not have been applied yet
		addedBytes int
		seen       [1024]uint64 // fingerprints of recent texts
	}
}

type addedText struct {
	size int
	at   time.Duration
}

var fingerprintSeed = maphash.MakeSeed()

// PlanText returns the form in which the next entry should carry a text. A text is kept only from its second use on, unless
// willRepeat is set, because some clients generate a new source for each call. now is a monotonic time. It needs no lock.
func (ks *Keyspace) PlanText(hash string, size int, willRepeat bool, now time.Duration) TextForm {
	p := &ks.texts
	switch s := ks.catalog().scripts.orEmpty().byHash[hash]; {
	case s == nil:
		return p.planNew(&ks.currentCatalog, hash, size, willRepeat, now)
	case s.loggedIndex.Load() <= ks.stored.Load().Index: // as for KeepsScript
		return InFullToKeep
	case int64(now) < p.crowdedUntil.Load():
		return InFull
	}
	return AsHash
}

// planNew is PlanText for a text that the state lacks.
func (p *textPlanner) planNew(state *atomic.Pointer[catalog], hash string, size int, willRepeat bool, now time.Duration) TextForm {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.noteUseLocked(hash) && !willRepeat {
		return InFull
	}
	if p.reserveLocked(state.Load().scripts.orEmpty(), hash, size, now) { // loaded under the lock, so that it has the texts that have left added
		return InFullToKeep
	}
	if int64(now) >= p.crowdedUntil.Load() {
		p.mu.evictsFrom = now + planWindow
	}
	p.crowdedUntil.Store(int64(max(now, p.mu.evictsFrom) + planWindow))
	if now < p.mu.evictsFrom {
		return InFull
	}
	return InFullToKeep
}

// noteUseLocked records a use of a text, and reports whether there has been a recent one.
func (p *textPlanner) noteUseLocked(hash string) bool {
	fingerprint := maphash.String(fingerprintSeed, hash)
	cell := &p.mu.seen[fingerprint%uint64(len(p.mu.seen))]
	seen := *cell == fingerprint
	*cell = fingerprint
	return seen
}

// reserveLocked reports whether a text fits into the state beside those in flight, and if so counts it among them.
func (p *textPlanner) reserveLocked(kept *keptScripts, hash string, size int, now time.Duration) bool {
	if _, ok := p.mu.added[hash]; ok {
		p.mu.added[hash] = addedText{size, now}
		return true
	}
	maps.DeleteFunc(p.mu.added, func(hash string, t addedText) bool {
		settled := kept.byHash[hash] != nil || now-t.at > planWindow
		if settled {
			p.mu.addedBytes -= t.size
		}
		return settled
	})
	if len(kept.byHash)+len(p.mu.added) >= maxKeptScripts || kept.size+p.mu.addedBytes+size > maxKeptBytes {
		return false
	}
	if p.mu.added == nil {
		p.mu.added = map[string]addedText{}
	}
	p.mu.added[hash] = addedText{size, now}
	p.mu.addedBytes += size
	return true
}
