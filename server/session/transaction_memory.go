package session

import (
	"unsafe"

	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/internal/tables"
)

// queueMemory is a transaction's part of its loop's queuedMemory. Each loop has its own meter, so that loops do not contend.
type queueMemory struct {
	bytes int
	// programs holds the scripts of the queue, which keeps them in memory when the cache of programs drops them.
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
		s.retainProgram(q.program)
	}
	m.bytes += bytes
	s.loop.queuedMemory.Add(bytes)
}

// retainProgram counts the memory of p, once for all open transactions of the loop.
func (s *session) retainProgram(p *script.Program) {
	m, l := &s.multi.memory, s.loop
	if _, retained := m.programs[p]; retained {
		return
	}
	if m.programs == nil {
		m.programs = map[*script.Program]struct{}{}
	}
	m.programs[p] = struct{}{}
	if l.queuedPrograms == nil {
		l.queuedPrograms = map[*script.Program]int{}
	}
	l.queuedPrograms[p]++
	if l.queuedPrograms[p] == 1 {
		l.queuedMemory.Add(p.Size())
	}
}

// releaseProgram undoes retainProgram for one transaction.
func (l *Loop) releaseProgram(p *script.Program) {
	l.queuedPrograms[p]--
	if l.queuedPrograms[p] > 0 {
		return
	}
	l.queuedMemory.Add(-p.Size())
	delete(l.queuedPrograms, p)
	if len(l.queuedPrograms) == 0 {
		l.queuedPrograms = nil // a map does not shrink
	}
}

// closeQueue ends the open transaction, if any. Its keys stay watched.
func (s *session) closeQueue() {
	if s.multi == nil {
		return
	}
	for p := range s.multi.memory.programs {
		s.loop.releaseProgram(p)
	}
	s.loop.queuedMemory.Add(-s.multi.memory.bytes)
	s.multi = nil
}

// queuedBytes returns the memory of all open transactions.
func (d nodeSessions) queuedBytes() int64 {
	var sum int64
	for _, l := range d {
		sum += l.queuedMemory.Bytes()
	}
	return sum
}
