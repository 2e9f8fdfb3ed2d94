package ledger

import (
	"slices"
	"testing"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/calltag"
)

func (w *witness) logMessage() {
	tag := calltag.Tag{MessageID: 5, Messages: []calltag.Message{{Channel: []byte("c"), Text: []byte("text")}}}
	w.log(tag, command.BeginExec(command.Guard{}, 0))
}

// The messages of an entry whose proposal has timed out precede those of the node's next batch, even if it has been deposed.
func TestMessagesOfAnAbandonedProposalAreNotOvertaken(t *testing.T) {
	for _, leads := range []bool{true, false} {
		w := newWitness(t)
		w.role.Leads = leads
		w.logMessage()
		if !leads {
			own := &engine.Batch{}
			if err := w.Apply(2, 1, own.Seal(engine.Header{Clock: 1}), own); err != nil {
				t.Fatal(err)
			}
		}
		if want := []string{"5 text false"}; !slices.Equal(w.republished, want) {
			t.Errorf("leads: %t: got %q, want %q", leads, w.republished, want)
		}
	}
}

func TestAwaitedMessagesAreKeptForALimitedTime(t *testing.T) {
	w := newWitness(t)
	w.awaits = true
	w.logMessage()
	appliedAt := w.messages.mu.kept[0].appliedAt
	for _, age := range []time.Duration{awaitedRetention, awaitedRetention + 1} {
		w.role.Heard = appliedAt.Add(age)
		w.ExpireMessages()
		if got, want := w.node.KeptBytes() > 0, age <= awaitedRetention; got != want {
			t.Errorf("after %v, the message is kept: %t, want %t", age, got, want)
		}
	}
}
