package raftfsm

import (
	"fmt"

	"github.com/hashicorp/raft"
)

// Raft reads MaxAppendEntries entries at a time, whatever their size: for each follower that lags, and for each batch
// that it queues for the FSM. To bound that memory, GetLog returns a placeholder for a large command. A placeholder has
// the entry's index, term and type, which is all that Raft itself reads. The transport and the FSM load the data when
// they reach the entry, and never pass a placeholder on.

// maxEagerBytes is the size up to which GetLog always reads the data of a command.
const maxEagerBytes = 64 << 10

// placeholderMark is the Extensions of a placeholder. It is recognized by its address, so no peer can send one.
var placeholderMark = make([]byte, 1)

func isPlaceholder(l *raft.Log) bool {
	return len(l.Extensions) == 1 && &l.Extensions[0] == &placeholderMark[0]
}

// entryLoader returns the complete entry for a placeholder.
type entryLoader func(placeholder *raft.Log) (*raft.Log, error)

// readOrPlaceholder reads an entry from the log, or sets l to a placeholder if the entry is a large command.
func (s *logStore) readOrPlaceholder(index uint64, l *raft.Log) error {
	if index == s.unreadableIndex.Load() {
		return s.Log.GetLog(index, l)
	}
	complete, err := s.Log.GetSmallLog(index, maxEagerBytes, l)
	if err == nil && !complete {
		l.Extensions = placeholderMark
	}
	return err
}

// load is an entryLoader. After a failure GetLog reads the whole entry, so that Raft sees the error and sends a snapshot.
func (s *logStore) load(placeholder *raft.Log) (*raft.Log, error) {
	l := new(raft.Log)
	if err := s.Log.GetLog(placeholder.Index, l); err != nil {
		s.unreadableIndex.Store(placeholder.Index)
		return nil, fmt.Errorf("read entry %d of the log: %w", placeholder.Index, err)
	}
	if l.Term != placeholder.Term {
		return nil, fmt.Errorf("entry %d of term %d has been replaced by one of term %d", l.Index, placeholder.Term, l.Term)
	}
	return l, nil
}

// damagedPlaceholder sets l to a placeholder if err is about a damaged entry that will be repaired, and reports whether it
// is. The entry may turn out not to be a command.
func (s *logStore) damagedPlaceholder(index uint64, l *raft.Log, err error) bool {
	if !s.group.damage.entries.covers(err) {
		return false
	}
	term, err := s.Log.Term(index)
	*l = raft.Log{Index: index, Term: term, Type: raft.LogCommand, Extensions: placeholderMark}
	return err == nil
}
