package session

import (
	"errors"
	"fmt"
	"testing"

	"github.com/larder-db/larder/raftfsm"
)

// An error may invite a retry only if the command was certainly not executed.
func TestErrorRepliesInviteOnlySafeRetries(t *testing.T) {
	for _, c := range []struct {
		err  error
		want string
	}{
		{raftfsm.ErrBusy, "-TRYAGAIN too many batches in flight\r\n"},
		{raftfsm.ErrNotLeader, "-" + NoLeader.Error() + "\r\n"},
		{raftfsm.ErrClosed, "-ERR the server is shutting down\r\n"},
		{fmt.Errorf("%w: %w", raftfsm.ErrIndeterminate, raftfsm.ErrClosed), string(IndeterminateReply)},
		{fmt.Errorf("%w: %w", raftfsm.ErrIndeterminate, errors.New("the disk is unresponsive")), string(IndeterminateReply)},
	} {
		if got := string(ErrorReply(c.err)); got != c.want {
			t.Errorf("%v: %q, want %q", c.err, got, c.want)
		}
	}
}
