package command

import (
	"bytes"
	"errors"
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/engine/verdict"
)

// Apply must not read the configuration, so a script's budget is part of its log entry. It occupies the bits of the
// options argument that releases before levelLoggedBudgets discard:
//
//	bits  0 to 31  ScriptOptions
//	bits 32 to 48  steps, in millions; 0 means that defaultScriptBudget applies
//	bits 49 to 62  memory, in MiB
const (
	stepsShift, stepsUnit   = 32, 1_000_000
	memoryShift, memoryUnit = 49, 1 << 20
	maxStepUnits            = 1<<(memoryShift-stepsShift) - 1
	maxMemoryUnits          = 1<<(63-memoryShift) - 1
	optionsMask             = 1<<stepsShift - 1
)

// defaultScriptBudget applies to entries without a budget, and to all entries below levelLoggedBudgets. It must never
// change.
var defaultScriptBudget = script.Budget{Steps: 50_000_000, Bytes: 256 << 20}

var (
	// trialBudget applies to a trial run, which only discovers the cold keys that a script needs.
	trialBudget = script.Budget{Steps: 100_000, Bytes: 4 << 20}
	// eventLoopBudget applies to a script on an event loop. A script that exceeds it runs again on a worker.
	eventLoopBudget = script.Budget{Steps: 20_000, Bytes: 1 << 20}
)

const (
	// minReaderSteps is the minimum step budget of a read-only script that SCRIPT KILL can stop. Such a script delays
	// only its own client.
	minReaderSteps = 5_000_000_000
	// writerSteps is the step budget of a script with FinishesWrites that has written. Stopping it wastes its
	// work, so the budget exceeds what Valkey does in a minute. Changing it needs a feature level.
	writerSteps = 50_000_000_000
	// maxScriptWrites limits the total size in bytes of the arguments of a script's write commands. It applies to
	// scripts with a logged budget.
	maxScriptWrites = 256 << 20
)

// WithScriptBudget adds a budget to a command that LoggedScript returned. Steps are rounded up to millions, and memory
// to MiB.
func WithScriptBudget(args [][]byte, steps, memory int64) [][]byte {
	if extraScriptArgs(args[0]) == 0 {
		return args
	}
	return withLoggedOptions(args, loggedOptions(args[1])&optionsMask|budgetBits(steps, memory))
}

// budgetBits returns a budget as a part of the options argument.
func budgetBits(steps, memory int64) int64 {
	inUnits := func(n, unit, limit int64) int64 { return min(max(n-1, 0)/unit+1, limit) }
	return inUnits(steps, stepsUnit, maxStepUnits)<<stepsShift | inUnits(memory, memoryUnit, maxMemoryUnits)<<memoryShift
}

// parseScriptContext parses the options argument of a logged script.
func parseScriptContext(tx *keyspace.Tx, arg []byte) scriptContext {
	n := loggedOptions(arg)
	o := scriptContext{ScriptOptions: ScriptOptions(n) &^ FinishesWrites}
	if _, audience, found := bytes.Cut(arg, []byte(":")); found && tx.Level() >= ScriptNodeStateLevel {
		o.audience = audience
	}
	o.takeAllowance(tx)
	if tx.Level() >= levelLoggedBudgets {
		o.budget = script.Budget{Steps: int(n>>stepsShift&maxStepUnits) * stepsUnit, Bytes: int(n>>memoryShift&maxMemoryUnits) * memoryUnit}
	}
	if ScriptOptions(n)&FinishesWrites != 0 && tx.Level() >= FinishesWritesLevel {
		o.extraSteps = max(writerSteps-o.budget.Steps, 0)
	}
	return o
}

// selectLimits returns the budget and random seed for the script. The budget depends on where the script runs.
func (r *scriptRunner) selectLimits() script.Limits {
	tx := r.tx
	l := script.Limits{Budget: defaultScriptBudget, Poll: tx.Stop(), NaN: tx.Arithmetic().NaN}
	if r.budget.Steps > 0 {
		l.Budget, l.Reclaims = r.budget, true
	}
	switch {
	case r.trial != nil:
		l.Budget, l.Reclaims, l.Poll = trialBudget, false, r.pollTrial
	case tx.Mode() == keyspace.Trying:
		l.Budget, l.Reclaims = trialBudget, false
	case tx.Mode() == keyspace.Reading:
		l.Budget, l.Reclaims = eventLoopBudget, false
	case tx.Mode() == keyspace.Writing || tx.Mode() == keyspace.Riding:
		r.verdict.nextCheck = verdict.Threshold
		if l.Poll = r.pollInApply; tx.Yielded() {
			r.allowance = min(r.allowance, MinScriptAllowance)
		}
	case r.readOnly && tx.Stop() != nil:
		l.Budget.Steps = max(l.Budget.Steps, minReaderSteps)
	}
	if tx.Level() >= 2 {
		l.Measured, l.Seed = true, int32(tx.Rand())
	}
	r.reclaims, r.chance.nextRandom = l.Reclaims, tx.PeekRand(0)
	return l
}

// chargeWrite counts the arguments of a write command toward maxScriptWrites, because the keyspace retains them after
// the script has dropped its copies.
func (r *scriptRunner) chargeWrite(size int) {
	r.written += size
	if r.reclaims && r.written > maxScriptWrites {
		r.state.Stop(&script.BudgetError{What: "bytes"})
	}
}

// replyStopped replies for a script that was stopped. If Larder has stopped it after a write, it has the writes undone.
func (r *scriptRunner) replyStopped(err error, in *scriptInput) {
	text := "ERR " + r.describeStop(err)
	switch {
	case !r.wrote || r.mode != keyspace.Writing:
	case r.isUndone(err):
		r.tx.ReportUnfinishedScript(r.name, r.describeStop(err))
		r.tx.UndoScript(in.call())
		text += "; its writes were undone."
	default:
		if !r.tx.UndoesScripts() {
			r.tx.ReportUnfinishedScript(r.name, r.describeStop(err))
		}
		if r.tx.Level() >= FinishesWritesLevel { // older entries replay with their own reply
			text += "; its earlier writes remain."
		}
	}
	r.out.Error(text + " script: " + r.name)
}

// describeStop returns the reason why a script was stopped. It names the directive if the exceeded limit is configurable.
func (r *scriptRunner) describeStop(err error) string {
	text := err.Error()
	if budget, ok := errors.AsType[*script.BudgetError](err); ok && r.reclaims {
		switch budget.What {
		case "steps":
			text += " (see script-max-steps)"
			if r.verdict.stopped && r.tx.Level() >= keyspace.UndoLevel {
				text += ", or was killed"
			}
		case "memory":
			text += " (see script-max-memory)"
		default:
			text += " (a script may write " + strconv.Itoa(maxScriptWrites>>20) + " MB)"
		}
	}
	return text
}

// ExceededScriptMemory reports whether a RESP-encoded reply is the error of a script that exceeded its memory limit.
func ExceededScriptMemory(reply []byte) bool {
	return bytes.HasPrefix(reply, []byte("-ERR script used up its budget of memory"))
}
