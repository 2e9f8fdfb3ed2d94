package command

import (
	"math"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/script"
)

// A script would read the cold keys that it computes one at a time. So when it meets cold keys, it looks ahead: a fork of it runs on
// as a trial (scripts_trial.go), and the keys that the fork misses are loaded together.
//
// A script looks ahead only as long as that saves more time than it takes. It keeps a balance, in steps. Each miss that a fork
// finds adds the worth of one read, and the fork's own steps are deducted. A fork starts only if the balance is not negative. Each read
// for which the script has waited adds a fraction of its worth, which therefore bounds the time of useless forks.
//
// Nothing is remembered between calls of a script. Each replica decides for itself, because a fork changes no result.

const (
	// The worth of a read is the average wait of the script, divided by stepTime, within these limits.
	stepTime                   = 40 * time.Nanosecond
	minReadWorth, maxReadWorth = 1000, 50_000
	// A wait adds 1/riskedPart of its worth to the balance.
	riskedPart = 4
	// forkSteps is the fixed cost of a fork.
	forkSteps = 500
	// A fork may spend the worth of startingReads beyond its finds, and that of maxGapReads between two of them.
	startingReads, maxGapReads = 2, 8

	// Wrong guesses load useless keys. So all forks together find at most firstMisses, plus missesPerArg for each argument of the
	// script's own calls.
	firstMisses, missesPerArg = 64, 2
	// maxForkMisses limits the misses of one fork, unless its first call has more arguments.
	maxForkMisses = 1024

	// A call with wideCallArgs arguments may wait many times by itself. If it names cold data, it adds stepsPerWideArg for each in
	// advance.
	wideCallArgs, stepsPerWideArg = 32, 32
)

// lookAhead is the state of a script that has met cold data.
type lookAhead struct {
	keyspace.Speculation
	balance  int
	waits    int
	waitTime time.Duration
	loaded   int // misses of all forks

	// The current fork.
	found    int // misses that deadline accounts for
	deadline int // the steps at which it ends
}

func (a *lookAhead) readWorth() int {
	return min(max(int(a.waitTime/stepTime)/max(a.waits, 1), minReadWorth), maxReadWorth)
}

// maybeLookAhead is called before each call of a script that is not a trial, while its transaction holds no data.
func (r *scriptRunner) maybeLookAhead(cmd *Command, args [][]byte) {
	r.calledArgs += len(args)
	waits, waitTime := r.tx.TakeWaits()
	isWide := len(args) >= wideCallArgs && r.tx.MayWaitFor(r.keysOf(cmd, args))
	if waits == 0 && !isWide {
		return
	}
	if r.ahead == nil {
		r.ahead = &lookAhead{balance: -minReadWorth}
	}
	a := r.ahead
	a.waits += waits
	a.waitTime += waitTime
	a.balance += waits * a.readWorth() / riskedPart
	if isWide {
		a.balance += len(args) * stepsPerWideArg
	}
	limit := min(firstMisses+missesPerArg*r.calledArgs-a.loaded, max(maxForkMisses, len(args)))
	if a.balance < 0 || limit < firstMisses {
		return
	}
	a.Run(r.tx, limit, r.runFork)
	a.loaded += a.Found()
	a.balance += a.Found()*a.readWorth() - forkSteps
	r.tx.TakeWaits() // those of the fetch
}

// runFork runs a fork of the script in a trial's transaction, and deducts its steps.
func (r *scriptRunner) runFork(tx *keyspace.Tx) {
	a := r.ahead
	fork := &scriptRunner{
		tx: tx, mode: keyspace.Trying, out: reply.Discard, trial: &ScriptTrial{forecast: new(PopForecast)}, ahead: a,
		db: r.db, firstDB: r.firstDB, options: r.options, generation: r.generation, limits: r.limits, audience: r.audience,
		readOnly: r.readOnly, wrote: r.wrote, oneSlot: r.oneSlot, slot: r.slot,
	}
	fork.state = script.Borrow(fork)
	defer func() {
		a.balance -= fork.state.Steps()
		fork.state.GiveBack()
	}()
	a.found, a.deadline = 0, math.MaxInt // while it copies the script, the fork only yields the lock
	budget := script.Budget{Steps: math.MaxInt32, Bytes: max(trialBudget.Bytes, r.budget.Bytes/4)}
	fork.state.RunFork(r.state, script.Limits{Budget: budget, Measured: true, Poll: fork.pollTrial}, script.ForkHooks{
		Copied: func() { a.deadline = fork.state.Steps() + startingReads*a.readWorth() },
		Failed: func() { fork.trial.failed = true },
	})
}

// isForkOver reports whether the current fork must end, given its steps.
func (a *lookAhead) isForkOver(steps int) bool {
	if found := a.Found(); found > a.found {
		worth := a.readWorth()
		a.deadline = min(a.deadline+(found-a.found)*worth, steps+maxGapReads*worth)
		a.found = found
	}
	return a.IsFull() || steps > a.deadline
}
