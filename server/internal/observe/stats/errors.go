package stats

import (
	"maps"
	"strings"

	"github.com/larder-db/larder/internal/lock"
)

// ErrorCounts counts error replies by code, for INFO errorstats.
type ErrorCounts struct {
	mu struct {
		lock.Leaf
		total  uint64
		byCode map[string]uint64
	}
}

// maxErrorCodes limits the number of distinct codes, because an error may start with text that a client chose.
const maxErrorCodes = 128

// Count counts an error reply. An empty code is ignored: it marks an error that was already counted when a script
// received it.
func (e *ErrorCounts) Count(code string) {
	if code == "" {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.mu.total++
	if e.mu.byCode == nil {
		e.mu.byCode = map[string]uint64{}
	}
	if _, known := e.mu.byCode[code]; known || len(e.mu.byCode) < maxErrorCodes {
		e.mu.byCode[strings.Clone(code)]++
	}
}

// Reset clears the counts.
func (e *ErrorCounts) Reset() {
	e.mu.Lock()
	defer e.mu.Unlock()
	clear(e.mu.byCode)
	e.mu.total = 0
}

// Counts returns the total number of errors and a copy of the counts by code.
func (e *ErrorCounts) Counts() (total uint64, byCode map[string]uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.mu.total, maps.Clone(e.mu.byCode)
}
