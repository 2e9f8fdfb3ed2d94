package membership

import (
	"fmt"
	"regexp"
	"testing"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/raftfsm/peer"
)

// TestRefusalDoesNotAdviseDeletion: only a confirmed removal proves that a node's data is obsolete.
func TestRefusalDoesNotAdviseDeletion(t *testing.T) {
	deletion := regexp.MustCompile(`(?i)empty|delete|remove|wipe`)
	for _, cause := range []error{cluster.ErrRefused, peer.ErrOtherCluster} {
		if advice := rejectionAdvice(fmt.Errorf("join: %w", cause)); advice == "" || deletion.MatchString(advice) {
			t.Errorf("%v: %q", cause, advice)
		}
	}
}
