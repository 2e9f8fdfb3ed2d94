package membership

import (
	"fmt"
	"regexp"
	"testing"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/raftfsm/peer"
)

// TestRefusalDoesNotAdviseDeletion checks that the advice logged after a refused join never suggests deleting the data directory. Only a
// confirmed removal proves that a node's data is obsolete.
func TestRefusalDoesNotAdviseDeletion(t *testing.T) {
	deletion := regexp.MustCompile(`(?i)empty|delete|remove|wipe`)
	for _, cause := range []error{metadata.ErrRefused, peer.ErrOtherCluster} {
		if advice := rejectionAdvice(fmt.Errorf("join: %w", cause)); advice == "" || deletion.MatchString(advice) {
			t.Errorf("%v: got the advice %q, want one that does not mention deletion", cause, advice)
		}
	}
}
