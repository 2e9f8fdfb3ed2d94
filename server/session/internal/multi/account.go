package multi

import (
	"unsafe"

	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/internal/tables"
)

// Account has the memory of the open transactions of one event loop. Each loop has its own, so that loops do not contend.
type Account struct {
	meter    tables.Meter            // 0 if open is 0
	open     int                     // queues
	programs map[*script.Program]int // the number of those that call each script, at least 1; nil if it is empty
}

// Bytes returns the memory of the open transactions. Any goroutine may call it.
func (a *Account) Bytes() int64 { return a.meter.Bytes() }

func (a *Account) retain(p *script.Program) {
	if a.programs == nil {
		a.programs = map[*script.Program]int{}
	}
	a.programs[p]++
	if a.programs[p] == 1 {
		a.meter.Add(p.Size())
	}
}

func (a *Account) release(p *script.Program) {
	a.programs[p]--
	if a.programs[p] > 0 {
		return
	}
	a.meter.Add(-p.Size())
	delete(a.programs, p)
	if len(a.programs) == 0 {
		a.programs = nil // a map does not shrink
	}
}

// share is one queue's part of an account.
type share struct {
	account *Account // nil unless the queue is open
	bytes   int      // without the programs
	// programs holds the scripts of the queue, which keeps them in memory when the cache of programs drops them.
	programs map[*script.Program]struct{}
}

func (s *share) open(a *Account) {
	s.account = a
	a.open++
}

// add counts the memory of a command, and that of its script p, which may be nil.
func (s *share) add(bytes int, p *script.Program) {
	s.bytes += bytes
	s.account.meter.Add(bytes)
	if p == nil {
		return
	}
	if _, retained := s.programs[p]; retained {
		return
	}
	if s.programs == nil {
		s.programs = map[*script.Program]struct{}{}
	}
	s.programs[p] = struct{}{}
	s.account.retain(p)
}

func (s *share) close() {
	a := s.account
	invariants.Check(a != nil, "a transaction is closed twice")
	for p := range s.programs {
		a.release(p)
	}
	a.meter.Add(-s.bytes)
	a.open--
	*s = share{}
	if invariants.Enabled {
		invariants.Check(a.Bytes() >= 0, "the memory of transactions is negative")
		invariants.Check(a.open > 0 || a.Bytes() == 0 && a.programs == nil, "memory is counted without an open transaction")
	}
}

// slotBytes returns the memory of an element of Queue.Commands, with the average spare capacity.
func slotBytes[E any]() int { return int(unsafe.Sizeof(Command[E]{})) * 9 / 8 }

// argsBytes returns the memory of a copy of args.
func argsBytes(args [][]byte) int {
	return len(args)*int(unsafe.Sizeof([]byte{})) + tables.TextBytes(textSize(args))
}
