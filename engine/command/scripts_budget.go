package command

import (
	"bytes"
	"errors"
	"slices"
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/engine/value"
)

// Apply may not read the configuration, so a script's budget is part of its log entry. It occupies the bits of the options argument that
// releases before level loggedBudgets discard:
//
//	bits  0 to 31  ScriptOptions
//	bits 32 to 48  steps, in millions; 0: the entry has no budget, and scriptBudget applies
//	bits 49 to 62  memory, in MiB
const (
	stepsShift, stepsUnit   = 32, 1_000_000
	memoryShift, memoryUnit = 49, 1 << 20
	maxStepUnits            = 1<<(memoryShift-stepsShift) - 1
	maxMemoryUnits          = 1<<(63-memoryShift) - 1
	optionsMask             = 1<<stepsShift - 1
)

// scriptBudget applies to entries without a budget, and to all entries before level loggedBudgets. It must never change.
var scriptBudget = script.Budget{Steps: 50_000_000, Bytes: 256 << 20}

var (
	// trialBudget is for finding out what is cold.
	trialBudget = script.Budget{Steps: 100_000, Bytes: 4 << 20}
	// quickBudget is for scripts that run on an event loop. With more to do, a worker runs them.
	quickBudget = script.Budget{Steps: 20_000, Bytes: 1 << 20}
)

const (
	// minReaderSteps is the least budget of scripts that change nothing and that SCRIPT KILL can end: only their client waits for them.
	minReaderSteps = 5_000_000_000
	// maxScriptWrites limits the arguments of all write commands of a script with a logged budget, in bytes.
	maxScriptWrites = 256 << 20
)

// WithScriptBudget returns the arguments that LoggedScript has made, with a budget. Steps are rounded up to millions, and memory to MiB.
func WithScriptBudget(args [][]byte, steps, memory int64) [][]byte {
	if scriptHead(args[0]) == 0 {
		return args
	}
	inUnits := func(n, unit, limit int64) int64 { return min(max(n-1, 0)/unit+1, limit) }
	options, _ := value.ParseInt(args[1])
	options = options&optionsMask | inUnits(steps, stepsUnit, maxStepUnits)<<stepsShift | inUnits(memory, memoryUnit, maxMemoryUnits)<<memoryShift
	args = slices.Clone(args)
	args[1] = strconv.AppendInt(nil, options, 10)
	return args
}

// parseSetting reads the options argument of a logged script.
func parseSetting(tx *keyspace.Tx, arg []byte) scriptSetting {
	n, _ := value.ParseInt(arg)
	o := scriptSetting{ScriptOptions: ScriptOptions(n)}
	if tx.Level() >= loggedBudgets {
		o.budget = script.Budget{Steps: int(n>>stepsShift&maxStepUnits) * stepsUnit, Bytes: int(n>>memoryShift&maxMemoryUnits) * memoryUnit}
	}
	return o
}

// limitsOf returns the limits of a script where it runs, and the seed of its random numbers.
func (r *runner) limitsOf() script.Limits {
	tx := r.tx
	l := script.Limits{Budget: scriptBudget, Poll: tx.Stop()}
	if r.budget.Steps > 0 {
		l.Budget, l.Reclaims = r.budget, true
	}
	switch {
	case tx.Mode() == keyspace.Trying:
		l.Budget, l.Reclaims = trialBudget, false
	case tx.Mode() == keyspace.Reading:
		l.Budget, l.Reclaims = quickBudget, false
	case r.readOnly && tx.Stop() != nil:
		l.Budget.Steps = max(l.Budget.Steps, minReaderSteps)
	}
	if tx.Level() >= 2 {
		l.Measured, l.Seed = true, int32(tx.Rand())
	}
	r.reclaims = l.Reclaims
	return l
}

// chargeWrite counts the arguments of a write command. The state keeps them after the script has dropped its own copies.
func (r *runner) chargeWrite(size int) {
	r.written += size
	if r.reclaims && r.written > maxScriptWrites {
		r.state.Stop(&script.BudgetError{What: "bytes"})
	}
}

// stoppedError is the reply of a script that was stopped. It names the limit, if that is configurable.
func (r *runner) stoppedError(err error, label string) string {
	text := "ERR " + err.Error()
	if budget, ok := errors.AsType[*script.BudgetError](err); ok && r.reclaims {
		switch budget.What {
		case "steps":
			text += " (see script-max-steps)"
		case "memory":
			text += " (see script-max-memory)"
		default:
			text += " (a script may write " + strconv.Itoa(maxScriptWrites>>20) + " MB)"
		}
	}
	return text + " script: " + label
}

// ExceededScriptMemory reports whether an encoded reply is that of a script which was stopped at its memory limit.
func ExceededScriptMemory(reply []byte) bool {
	return bytes.HasPrefix(reply, []byte("-ERR script used up its budget of memory"))
}
