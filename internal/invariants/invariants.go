// Package invariants checks conditions that the code relies on. The checks run in builds with the tag lockorder, which make check
// and the simulator use. Other builds remove them.
//
// The compiler still evaluates a condition that calls a function or may panic, so guard such a check with Enabled:
//
//	if invariants.Enabled {
//		invariants.Check(q.isSorted(), "the queue is out of order")
//	}
package invariants

import (
	"fmt"
	"os"
	"runtime/debug"
)

// ExitStatus is the status with which a process exits if a check fails.
const ExitStatus = 68

// Check prints the message and the stack, and exits the process, if checks are enabled and holds is false. It does not panic,
// because trials and scripts recover from panics.
func Check(holds bool, message string) {
	if Enabled && !holds {
		fail(message)
	}
}

// Tests replace fail.
var fail = func(message string) {
	fmt.Fprintf(os.Stderr, "invariant violated: %s\n%s", message, debug.Stack())
	os.Exit(ExitStatus)
}
