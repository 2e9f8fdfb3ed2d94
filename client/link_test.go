package client

import (
	"context"
	"testing"
	"time"
)

// notReady is a server that supports all commands, but is still loading its data.
type notReady struct{ conn }

func (notReady) do(_ context.Context, commands []command, answers []answer) {
	if len(commands) == 1 { // the connection's own probes are sent as a pipeline
		answers[0].err = newReplyError("LOADING the data is being read")
	}
}

func (notReady) close() {}

// An expired context is reported as such, even if the server's last reply was LOADING.
func TestDeadlineIsReportedWhileServerLoads(t *testing.T) {
	db := newDB(testTimeout, func(context.Context, func([]string)) (conn, error) { return notReady{}, nil })
	defer db.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	wantErrorIs(t, db.Ping(ctx), context.DeadlineExceeded)
}
