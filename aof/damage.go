package aof

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

// An entry that cannot be read keeps its place in the shard's log, with its index and term. Open and every read add such
// entries to the shard's damaged entries, which they leave when they are repaired or removed.

// NotifyDamage sets the function that is called whenever a read finds another damaged entry. It must not block.
func (s *ShardLog) NotifyDamage(notify func()) { s.notify.Store(&notify) }

// NextDamaged returns consecutive damaged entries, beginning with the first at or after index, and an error that describes
// the damage. The error is nil if there are none.
func (s *ShardLog) NextDamaged(index uint64) (first, last uint64, cause error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	e := &s.mu.entries
	i := e.damaged.search(index)
	if i == len(e.damaged) {
		return 0, 0, nil
	}
	first = max(index, e.damaged[i].first)
	p, segment, _ := e.find(first)
	return first, e.damaged[i].last, segment.unreadable(p, s.id, first)
}

// unreadable returns the DamageError for an entry at p.
func (s *segment) unreadable(p location, shard, index uint64) error {
	return s.damage(p.offset(), fmt.Sprintf("entry %d of shard %d cannot be read", index, shard))
}

// Term returns the term of an entry, even of a damaged one, or raft.ErrLogNotFound. It waits for a write in progress.
func (s *ShardLog) Term(index uint64) (uint64, error) {
	s.log.mu.Lock()
	defer s.log.mu.Unlock()
	if term := s.log.mu.terms.of(s.id).term(index); term != 0 {
		return term, nil
	}
	return 0, raft.ErrLogNotFound
}

// noteDamage records the entry as damaged if err, the result of reading it at p, says so. It returns err. The caller must
// not have pinned a segment.
func (s *ShardLog) noteDamage(index uint64, p location, err error) error {
	if err == nil || !errors.Is(err, ErrDamaged) {
		return err
	}
	s.mu.Lock()
	now, _, ok := s.mu.entries.find(index)
	isNew := ok && now == p && !s.mu.entries.damaged.has(index)
	if isNew {
		s.mu.entries.damaged.add(index)
	}
	s.mu.Unlock()
	if notify := s.notify.Load(); isNew && notify != nil {
		(*notify)()
	}
	return err
}

// Repair durably replaces damaged entries with intact copies. It skips a copy unless the entry with its index is damaged
// and has its term. It returns the number of replaced entries.
func (s *ShardLog) Repair(copies []*raft.Log) (repaired int, err error) {
	for _, log := range copies {
		ok, err := s.repairEntry(log)
		if err != nil {
			return repaired, fmt.Errorf("replacing entry %d of shard %d: %w", log.Index, s.id, err)
		}
		if ok {
			repaired++
		}
	}
	if repaired == 0 {
		return 0, nil
	}
	return repaired, s.log.Sync()
}

// repairEntry appends a copy as a carried entry.
func (s *ShardLog) repairEntry(log *raft.Log) (ok bool, err error) {
	if len(log.Data)+len(log.Extensions) > MaxEntrySize {
		return false, ErrTooLarge
	}
	s.write.Lock()
	defer s.write.Unlock()
	first, _, _ := s.NextDamaged(log.Index)
	if term, err := s.Term(log.Index); err != nil || term != log.Term || first != log.Index {
		return false, nil
	}
	b := pool.Get().(*buffers)
	defer b.free()
	b.reserve(encodedBound(log))
	b.bytes = appendEntry(b.bytes, s.id, log)
	b.bytes[44] = byte(kindCarried)
	w, err := s.log.append(b.bytes, 1, waitForRoom, false)
	if err != nil {
		return false, err
	}
	s.mu.Lock()
	out := s.mu.entries.carry(log.Index, w.segment, newLocation(w.segment.seq, w.offset, int64(len(b.bytes))), nil)
	s.mu.Unlock()
	s.log.release(out)
	return true, nil
}

// SkippedDamage returns the damage that Open has found, unless that has left a shard with damaged entries.
func (l *Log) SkippedDamage() error { return l.skippedDamage }
