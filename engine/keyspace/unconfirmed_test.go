package keyspace

import (
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// isBlockedIn reports whether a goroutine waits for the shared lock within the named method.
func isBlockedIn(method string) bool {
	stacks := make([]byte, 1<<20)
	for stack := range strings.SplitSeq(string(stacks[:runtime.Stack(stacks, true)]), "\n\n") {
		state, _, _ := strings.Cut(stack, "\n")
		if strings.Contains(state, "RWMutex.RLock") && strings.Contains(stack, ")."+method+"(") {
			return true
		}
	}
	return false
}

// A follower may answer a pop, and its client's node cancel the ticket, while the leader has stored only the first note.
func TestListingWaitsForAllNotesOfAPop(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	ticket := Ticket{Node: 7, Number: 1}
	listed := make(chan []PopNote, 1)
	h.write(func(tx *Tx) {
		tx.AllowReaders()
		tx.PutUnconfirmed(Unconfirmed{Key: "jobs", Receipt: tx.NewReceipt(ticket, 0)}, []byte("first"))
		tx.AdmitReaders()
		go func() { listed <- h.PreviousUnconfirmed(&PopCursor{Node: ticket.Node}, 1) }()
		for end := time.Now().Add(10 * time.Second); len(listed) == 0 && time.Now().Before(end); {
			if isBlockedIn("PreviousUnconfirmed") {
				break
			}
			runtime.Gosched()
		}
		tx.Again(Writing, 0)
		tx.PutUnconfirmed(Unconfirmed{Key: "jobs", Receipt: tx.NewReceipt(ticket, 1)}, []byte("second"))
	})
	if notes := <-listed; len(notes) != 2 {
		t.Errorf("the listing has %d notes, want both", len(notes))
	}
}
