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

// smallReader is an optional interface of a Log that can skip the data of large commands.
type smallReader interface {
	GetSmallLog(index uint64, maxSize int, l *raft.Log) (complete bool, err error)
}

// placeholderMark is the Extensions of a placeholder. It is recognized by its address, so no peer can send one.
var placeholderMark = make([]byte, 1)

func isPlaceholder(l *raft.Log) bool {
	return len(l.Extensions) == 1 && &l.Extensions[0] == &placeholderMark[0]
}

// entryLoader returns the complete entry for a placeholder.
type entryLoader func(placeholder *raft.Log) (*raft.Log, error)

// readOrPlaceholder reads an entry from the log, or sets l to a placeholder if the entry is a large command.
func (s *logStore) readOrPlaceholder(index uint64, l *raft.Log) error {
	small, ok := s.Log.(smallReader)
	if !ok || index == s.unreadableIndex.Load() {
		return s.Log.GetLog(index, l)
	}
	complete, err := small.GetSmallLog(index, maxEagerBytes, l)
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
		if durable, _, _, _, _ := s.engine.Durable(); placeholder.Index >= durable && s.onUnreadable != nil {
			s.onUnreadable(placeholder.Index, err)
		}
		return nil, fmt.Errorf("read entry %d of the log: %w", placeholder.Index, err)
	}
	if l.Term != placeholder.Term {
		return nil, fmt.Errorf("entry %d of term %d has been replaced by one of term %d", l.Index, placeholder.Term, l.Term)
	}
	return l, nil
}

// damagedPlaceholder sets l to a placeholder for an unreadable entry, and reports whether the entry's term is known:
// from its header, or because both neighbors have the same term.
func (s *logStore) damagedPlaceholder(index uint64, l *raft.Log) bool {
	h, ok := s.Log.(headReader)
	if !ok {
		return false
	}
	var head, next raft.Log
	if h.GetHead(index, &head) != nil && (h.GetHead(index-1, &head) != nil || h.GetHead(index+1, &next) != nil || head.Term != next.Term) {
		return false
	}
	*l = raft.Log{Index: index, Term: head.Term, Type: raft.LogCommand, Extensions: placeholderMark}
	return true
}
