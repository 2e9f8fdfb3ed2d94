package raftfsm

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/lock"
)

// The stable store persists each replica's term and vote. All groups of a node share one store.
//
// A record's key is the group number (4 bytes, big-endian) followed by the name. Its value is a CRC-32C of key and
// contents (4 bytes, little-endian) followed by the contents. Numbers are 8 bytes, little-endian.
//
// A vote is a single record named "vote", which holds the term and then the candidate. Raft writes the two separately,
// term first. After a crash between the writes, it would take the candidate of an earlier term for its vote in the new
// term. The term is therefore buffered until the candidate arrives, and both are written together.

// ErrStable is wrapped by every error that reports a corrupt stable store.
var ErrStable = errors.New("damaged stable store")

// errNotFound must have exactly this text, because Raft compares it.
var errNotFound = errors.New("not found")

// keyVote names the record that holds a vote's term and candidate.
var keyVote = []byte("vote")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// recordStore is the key-value storage beneath a stable store. A put is durable when it returns.
type recordStore interface {
	get(key []byte) []byte       // returns a copy, or nil
	put(key, value []byte) error // retains value
}

// groupStable is one group's part of a stable store.
type groupStable struct {
	records recordStore
	group   uint32

	mu struct {
		lock.Mutex[stableLock]
		voteTerm    uint64 // buffered until the candidate is written
		hasVoteTerm bool
	}
}

var _ raft.StableStore = (*groupStable)(nil)

// Set writes a value. Setting a vote's candidate writes the whole vote, including the buffered term.
func (s *groupStable) Set(key, value []byte) error {
	if !slices.Equal(key, keyCandidate) {
		return s.write(key, value)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.mu.hasVoteTerm {
		return errors.New("the candidate of a vote was stored before its term")
	}
	s.mu.hasVoteTerm = false
	return s.write(keyVote, append(binary.LittleEndian.AppendUint64(nil, s.mu.voteTerm), value...))
}

// Get reads a value, or returns errNotFound.
func (s *groupStable) Get(key []byte) ([]byte, error) {
	if !slices.Equal(key, keyCandidate) {
		return s.read(key)
	}
	_, candidate, err := s.readVote()
	return candidate, err
}

// SetUint64 writes a number unless it is unchanged. A vote's term is only buffered until Set writes the candidate.
func (s *groupStable) SetUint64(key []byte, v uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if slices.Equal(key, keyVoteTerm) {
		s.mu.voteTerm, s.mu.hasVoteTerm = v, true
		return nil
	}
	if stored, err := s.GetUint64(key); err == nil && stored == v {
		return nil
	}
	return s.write(key, binary.LittleEndian.AppendUint64(nil, v))
}

// GetUint64 reads a number, or returns errNotFound.
func (s *groupStable) GetUint64(key []byte) (uint64, error) {
	if slices.Equal(key, keyVoteTerm) {
		term, _, err := s.readVote()
		return term, err
	}
	b, err := s.read(key)
	if err != nil {
		return 0, err
	}
	if len(b) != 8 {
		return 0, fmt.Errorf("%w: %s is not a number", ErrStable, key)
	}
	return binary.LittleEndian.Uint64(b), nil
}

// readVote returns the stored vote, or errNotFound if there is none.
func (s *groupStable) readVote() (term uint64, candidate []byte, err error) {
	b, err := s.read(keyVote)
	if err != nil {
		return 0, nil, err
	}
	if len(b) < 8 {
		return 0, nil, fmt.Errorf("%w: a vote of %d bytes", ErrStable, len(b))
	}
	return binary.LittleEndian.Uint64(b), b[8:], nil
}

// recordKey returns name with the group's prefix.
func (s *groupStable) recordKey(name []byte) []byte {
	return append(binary.BigEndian.AppendUint32(nil, s.group), name...)
}

// write durably stores contents under name, with a checksum.
func (s *groupStable) write(name, contents []byte) error {
	key := s.recordKey(name)
	value := binary.LittleEndian.AppendUint32(nil, checksum(key, contents))
	if err := s.records.put(key, append(value, contents...)); err != nil {
		return fmt.Errorf("write %s to the stable store: %w", name, err)
	}
	return nil
}

// read returns the contents stored under name after verifying their checksum, or errNotFound.
func (s *groupStable) read(name []byte) ([]byte, error) {
	key := s.recordKey(name)
	value := s.records.get(key)
	if value == nil {
		return nil, errNotFound
	}
	if !isIntactRecord(key, value) {
		return nil, fmt.Errorf("%w: the checksum of %s does not match", ErrStable, name)
	}
	return value[4:], nil
}

func isIntactRecord(key, value []byte) bool {
	return len(value) >= 4 && binary.LittleEndian.Uint32(value) == checksum(key, value[4:])
}

func checksum(key, contents []byte) uint32 {
	return crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, contents)
}
