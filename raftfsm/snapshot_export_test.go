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

// TestSnapshotInstallAbortsOpenExports checks that an export of the old state fails, since the install would have to
// wait for it, and that the next export has the new state.
func TestSnapshotInstallAbortsOpenExports(t *testing.T) {
	n := isolatedFollower(t)
	old, err := n.group.Export()
	if err != nil {
		t.Fatal(err)
	}
	o, stream := makeSnapshot(t, 9, 50, 8)
	if got := replyKinds(sendSnapshot(t, n, o, stream)); !slices.Equal(got, []byte{replySend, replyHave}) {
		t.Fatal(got)
	}
	if err := old.Write(context.Background(), io.Discard); !errors.Is(err, errExportReplaced) {
		t.Errorf("export of the old state: got %v, want errExportReplaced", err)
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
		t.Errorf("export with a cancelled context: got %v, want context.Canceled", err)
	}
	if err := errors.Join(old.Close(), x.Close()); err != nil {
		t.Error(err)
	}
}
