package session

import (
	"time"

	"github.com/larder-db/larder/server/node"
)

// KillOutcome is the result of KillInLog.
type KillOutcome int

const (
	NotBusy    KillOutcome = iota // no script was running, or it ended by itself
	Killed                        // a script was stopped, and has no effect
	Unkillable                    // a script is still running, because this node cannot stop it
)

const (
	killPollInterval = 2 * time.Millisecond
	// killTimeout limits how long KillInLog waits for a script to yield.
	killTimeout = 30 * time.Second
)

// KillInLog requests that the scripts in this node's batches end when they yield, or the functions if functions is set.
// It returns nil if no such script is being applied. Otherwise it returns a function that waits for the outcome, and
// must run on a worker.
func (h *Host) KillInLog(functions bool) (wait func() KillOutcome) {
	var waits []func() KillOutcome
	for _, sh := range h.Node.Local() {
		progress := sh.Engine.Keys().LongScripts()
		yields := progress.Yields.Load() + progress.Stops.Load()
		if current := progress.Current.Load(); current != nil && current.Function == functions {
			waits = append(waits, func() KillOutcome { return h.awaitYield(sh, yields) })
		}
	}
	if len(waits) == 0 {
		return nil
	}
	h.Running.killRequests(functions).Add(1)
	return func() (outcome KillOutcome) {
		for _, wait := range waits {
			outcome = max(outcome, wait())
		}
		if outcome == NotBusy && h.Running.Kill(functions) > 0 {
			return Killed
		}
		return outcome
	}
}

// awaitYield waits until the script that a shard is applying yields or ends, and stops it if it cannot yield. yields is the shard's
// number of yields and stops from before the script was seen.
func (h *Host) awaitYield(sh *node.Shard, yields uint64) KillOutcome {
	progress := sh.Engine.Keys().LongScripts()
	for end := time.Now().Add(killTimeout); ; time.Sleep(killPollInterval) {
		switch current := progress.Current.Load(); {
		case progress.Yields.Load()+progress.Stops.Load() != yields:
			return Killed
		case current == nil:
			return NotBusy
		case !current.MayYield && !sh.KillScript(current) || h.Workers.Ending() || time.Now().After(end):
			return Unkillable
		}
	}
}
