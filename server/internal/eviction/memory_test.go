package eviction

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// holdingNode has an event loop that must keep holding its writes, and so wakes the evictor whenever it is resumed.
type holdingNode struct {
	Node
	ev      *Evictor
	resumes int
}

const maxResumes = 1000

func (n *holdingNode) ResumeProposals() bool {
	if n.resumes++; n.resumes < maxResumes { // otherwise simulated time would never advance
		n.ev.Wake()
	}
	return true
}

// Writes can be held while the data is within its memory limit. The evictor and the event loop must not spin then.
func TestHeldWritesAreRetriedAtABoundedRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := &holdingNode{}
		node.ev = New(node, Options{})
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		node.ev.EvictForMemory(ctx)
		if node.resumes == 0 || node.resumes > 200 {
			t.Errorf("got %d retries in 100 ms, want about one per millisecond", node.resumes)
		}
	})
}
