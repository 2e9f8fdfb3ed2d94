package document

import (
	"errors"
	"fmt"
)

// maxWork limits the total work of a command, counted in values that its paths visit or select.
const maxWork = 20_000_000

// maxMemory limits the working memory of a command, in bytes: lists of selected values, operands of conditions, and pending changes.
// The command's own arguments do not count.
const maxMemory = 16 << 20

var (
	// ErrWork is returned when a command exceeds its work limit.
	ErrWork = errors.New("the path selects or looks at too many values")
	// ErrMemory is returned when a command exceeds its limit on working memory.
	ErrMemory = fmt.Errorf("the path selects or changes too many values: a JSON command may use %d MB of working memory", maxMemory>>20)
)

// A Budget accounts for the CPU time and the memory of one command. The amounts depend only on the documents and the arguments, so all replicas
// refuse the same commands.
type Budget struct {
	// Work is the work done so far. The unit is one value that a path visits, which takes about 50 ns.
	Work int
	// Legacy selects the rules of feature level 3, which count less work and no memory.
	Legacy bool

	memory    int
	unlimited bool
	err       error
}

// Err returns the reason why the command has to stop, or nil.
func (b *Budget) Err() error {
	if b.err == nil && b.Work > maxWork {
		return ErrWork
	}
	return b.err
}

// Spend charges work, and reports whether the command may continue. It does nothing under the legacy rules, so work that they also
// count is added to Work directly.
func (b *Budget) Spend(work int) bool {
	if b.Legacy {
		return true
	}
	if !b.unlimited {
		b.Work += work
	}
	return b.Work <= maxWork
}

// Hold charges bytes of working memory, and reports whether the command may continue.
func (b *Budget) Hold(bytes int) bool {
	if b.Legacy {
		return true
	}
	b.memory += bytes
	if b.memory > maxMemory {
		b.fail(ErrMemory)
	}
	return b.Work <= maxWork
}

// Unlimit suspends the charges of Spend until resume is called. It is used to write a reply whose cost has already been charged,
// and which must not end halfway.
func (b *Budget) Unlimit() (resume func()) {
	previous := b.unlimited
	b.unlimited = true
	return func() { b.unlimited = previous }
}

// Release resets the charged working memory to zero.
func (b *Budget) Release() { b.memory = 0 }

// fail records err unless the command has already failed. It also exhausts the work limit, which every loop checks.
func (b *Budget) fail(err error) {
	if b.Err() == nil {
		b.err, b.Work = err, maxWork+1
	}
}
