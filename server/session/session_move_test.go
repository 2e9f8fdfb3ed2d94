package session

import (
	"reflect"
	"slices"
	"strings"
	"testing"
)

// TestMoveAccountsForEveryField fails for a new field of a session. If the field outlasts a command, successor must copy it, or
// mayMove must refuse while it is in use.
func TestMoveAccountsForEveryField(t *testing.T) {
	const (
		copied = `host db hasSelected placedUser resp3 readOnly port duties lastWrites client fieldsets identity
			commandCount wroteIn knownEpoch redirections hasPartialInput observedInput mustListMasters inputs`
		setByJoinLoop = `conn loop commands limits timing replies listener`
		preventMoves  = `origin witness isPinned hungUp inputEnded closed pendingCommands waits multi watches runningExec tracking
			tickets confirmer leases`
		startAfresh = `upstreams gone script cold flow returns traffic changingUsers arrivedAt confirmedShard confirmedBy req resuming
			readPaused outbox advancingOutbox streak remoteCalls holdUntil refusedCalls batchReads viewReads keyWaits publishedID
			needsNewProof onlyReads inputForwarded lastWrite home soleRouting flight messages`
	)
	known := strings.Fields(strings.Join([]string{copied, setByJoinLoop, preventMoves, startAfresh}, " "))
	for _, f := range reflect.VisibleFields(reflect.TypeFor[session]()) {
		if !f.Anonymous && !slices.Contains(known, f.Name) {
			t.Errorf("decide what becomes of session.%s when its connection moves to another loop", f.Name)
		}
	}
}
