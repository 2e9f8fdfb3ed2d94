package local

import (
	"time"

	"github.com/larder-db/larder/engine/keyspace"
)

// Summary has those statistics of a shard that need its lock. It is for display: during a long log entry, it is from up to a
// second before that entry.
type Summary struct {
	Stats          keyspace.Stats
	UnsavedChanges int64
}

// KeyCount returns the number of keys in all databases.
func (s *Summary) KeyCount() int64 { return keyCount(&s.Stats) }

func keyCount(s *keyspace.Stats) (total int64) {
	for _, keys := range &s.Keys {
		total += keys
	}
	return total
}

// StartSummary prepares Shard.Summary, and starts its first collection.
func (sh *Shard) StartSummary() {
	sh.Summary.Init(sh.summarize, sh.IsBusy)
	sh.Summary.Refresh()
}

func (sh *Shard) summarize() Summary {
	if !sh.Use() {
		return Summary{}
	}
	defer sh.Unuse()
	return Summary{Stats: sh.Engine.Keys().Stats(), UnsavedChanges: sh.Engine.UnsavedChanges()}
}

// ReadSummary sets s to the result of Shard.Summary.Get. It needs no goroutine if the shard's lock is free.
func (sh *Shard) ReadSummary(s *Summary) {
	if sh.trySummarize(s) {
		sh.Summary.Set(s)
		return
	}
	*s = sh.Summary.Get()
}

func (sh *Shard) trySummarize(s *Summary) (ok bool) {
	if !sh.Use() {
		return false
	}
	defer sh.Unuse()
	s.UnsavedChanges, ok = sh.Engine.TryStats(&s.Stats)
	return ok
}

// minBusyTime is how long the state machine must stay in one call for its shard to count as busy.
const minBusyTime = 10 * time.Millisecond

// applyCall is a call of the state machine, and the time at which IsBusy first saw it.
type applyCall struct {
	number uint64
	seenAt time.Time
}

// IsBusy reports whether the shard is still applying the entries that it was applying at an earlier call, at least minBusyTime ago.
func (sh *Shard) IsBusy() bool {
	number, active := sh.Group.Applying()
	if !active {
		return false
	}
	if last := sh.lastApply.Load(); last != nil && last.number == number {
		return time.Since(last.seenAt) >= minBusyTime
	}
	sh.lastApply.Store(&applyCall{number, time.Now()})
	return false
}
