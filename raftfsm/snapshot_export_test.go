package raftfsm

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"testing"

	"github.com/larder-db/larder/snapshot"
)

// An export ends when a snapshot from a leader is installed, which waits for whoever holds the old state. The next one has the new
// state.
func TestInstallEndsExports(t *testing.T) {
	n := follower(t)
	old, err := n.group.Export()
	if err != nil {
		t.Fatal(err)
	}
	o, stream := sent(t, 9, 50, 8)
	if got := kinds(exchange(t, n, o, stream)); !slices.Equal(got, []byte{replySend, replyHave}) {
		t.Fatal(got)
	}
	if err := old.Write(context.Background(), io.Discard); !errors.Is(err, errExportReplaced) {
		t.Errorf("it goes on: %v", err)
	}
	x, err := n.group.Export()
	if err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	if err := x.Write(context.Background(), &b); err != nil || x.Index() != 50 {
		t.Fatalf("at %d: %v", x.Index(), err)
	}
	if h, totals, err := snapshot.Verify(&b); err != nil || h.Index != 50 || totals.Records != 100 {
		t.Errorf("%d records at %d: %v", totals.Records, h.Index, err)
	}
	over, cancel := context.WithCancel(context.Background())
	cancel()
	if err := x.Write(over, io.Discard); !errors.Is(err, context.Canceled) {
		t.Errorf("it outlives its context: %v", err)
	}
	if err := errors.Join(old.Close(), x.Close()); err != nil {
		t.Error(err)
	}
}
