package document

import (
	"errors"
	"fmt"
)

// mostWork limits the values that the paths of a command look at, and those that they select.
const mostWork = 20_000_000

// maxMemory limits the working memory of a command, in bytes: lists of selected values, operands of conditions, and pending changes.
// The command's own arguments do not count.
const maxMemory = 16 << 20

var (
	// ErrWork reports that a command would have to look at too many values.
	ErrWork = errors.New("the path selects or looks at too many values")
	// ErrMemory reports that a command would need too much working memory.
	ErrMemory = fmt.Errorf("the path selects or changes too many values: a JSON command may use %d MB of working memory", maxMemory>>20)
)

// A Budget accounts for the CPU time and the memory of one command. The amounts depend only on the documents and the arguments, so all replicas
// refuse the same commands.
type Budget struct {
	// Work is the work done so far. The unit is one value that a path looks at, about 50 ns.
	Work int
	// Legacy selects the rules of feature level 3, which count less work and no memory.
	Legacy bool

	memory    int
	unlimited bool
	err       error
}

// Err returns the reason why the command has to stop, or nil.
func (b *Budget) Err() error {
	if b.err == nil && b.Work > mostWork {
		return ErrWork
	}
	return b.err
}

// Spend counts work that the legacy rules do not count, and reports whether the command may continue.
func (b *Budget) Spend(work int) bool {
	if b.Legacy {
		return true
	}
	if !b.unlimited {
		b.Work += work
	}
	return b.Work <= mostWork
}

// Hold counts bytes of working memory, and reports whether the command may continue.
func (b *Budget) Hold(bytes int) bool {
	if b.Legacy {
		return true
	}
	b.memory += bytes
	if b.memory > maxMemory {
		b.fail(ErrMemory)
	}
	return b.Work <= mostWork
}

// Unlimit stops the counting of work until resume is called. It is for writing a reply that has been accounted for, which must not end halfway.
func (b *Budget) Unlimit() (resume func()) {
	was := b.unlimited
	b.unlimited = true
	return func() { b.unlimited = was }
}

// Release forgets the working memory that has been counted.
func (b *Budget) Release() { b.memory = 0 }

// fail stops the command. It uses up the work, which every loop checks.
func (b *Budget) fail(err error) {
	if b.Err() == nil {
		b.err, b.Work = err, mostWork+1
	}
}
