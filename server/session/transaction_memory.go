package session

import (
	"unsafe"

	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/internal/tables"
)

// queueMemory is a transaction's part of its loop's queuedMemory. Each loop has its own meter, so that loops do not contend.
type queueMemory struct {
	bytes int
	// programs holds the scripts that have been counted. The queue keeps them in memory when the cache of programs drops them.
	programs map[*script.Program]struct{}
}

// queueSlotBytes is the memory of an element of transaction.queue, with the average spare capacity.
const queueSlotBytes = int(unsafe.Sizeof(queuedCommand{})) * 9 / 8

// countQueued adds a command of the open transaction to the tables of clients.
func (s *session) countQueued(q *queuedCommand) {
	m := &s.multi.memory
	text := 0
	for _, a := range q.args {
		text += len(a)
	}
	bytes := queueSlotBytes + len(q.args)*int(unsafe.Sizeof([]byte{})) + tables.TextBytes(text)
	if q.program != nil {
		bytes += m.addProgram(q.program)
	}
	m.bytes += bytes
	s.loop.queuedMemory.Add(bytes)
}

// addProgram returns the memory of p, or 0 if it has been counted before.
func (m *queueMemory) addProgram(p *script.Program) int {
	if _, counted := m.programs[p]; counted {
		return 0
	}
	if m.programs == nil {
		m.programs = map[*script.Program]struct{}{}
	}
	m.programs[p] = struct{}{}
	return p.Size()
}

// closeQueue ends the open transaction, if any. Its keys stay watched.
func (s *session) closeQueue() {
	if s.multi != nil {
		s.loop.queuedMemory.Add(-s.multi.memory.bytes)
		s.multi = nil
	}
}

// queuedBytes returns the memory of all open transactions.
func (d nodeSessions) queuedBytes() int64 {
	var sum int64
	for _, l := range d {
		sum += l.queuedMemory.Bytes()
	}
	return sum
}
