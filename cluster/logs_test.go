package cluster

import (
	"bytes"
	"errors"
	"io"
	"math"
	"testing"

	"github.com/larder-db/larder/cluster/logstream"
)

// TestShardLogIsReadableThroughAnyNode checks that every node streams a shard's log from its leader, and that truncated streams and
// invalid requests are errors.
func TestShardLogIsReadableThroughAnyNode(t *testing.T) {
	inSimulatedTime(t, testShardLogIsReadableThroughAnyNode)
}

func testShardLogIsReadableThroughAnyNode(t *testing.T, w *testNetwork) {
	l, stop := newPairWorkload(t, w)
	defer stop()
	first, _ := pairKeys(0)
	for n := range int64(20) {
		if !l.set(first, n) {
			t.Fatal("the workload stopped early")
		}
	}
	for i, n := range l.nodes {
		c := n.admin("secret")
		var stream []byte
		l.eventually("the log is readable", func() bool {
			r, err := c.Log(t.Context(), 1, 2, math.MaxUint64)
			if err != nil {
				t.Log(err)
				return false
			}
			defer func() { _ = r.Close() }()
			stream, err = io.ReadAll(r)
			return err == nil
		})
		read := func(stream []byte) (entries []logstream.Entry, err error) {
			err = logstream.Decode(bytes.NewReader(stream), 2, func(e logstream.Entry) error {
				entries = append(entries, e)
				return nil
			})
			return entries, err
		}
		entries, err := read(stream)
		if err != nil || len(entries) < 20 || entries[0].Index != 2 || entries[0].Before == 0 || entries[len(entries)-1].Data == nil {
			t.Errorf("node %d: %d entries, %v", i, len(entries), err)
		}
		for n := range stream {
			if _, err := read(stream[:n]); !errors.Is(err, io.ErrUnexpectedEOF) {
				t.Fatalf("truncated to %d of %d bytes: %v", n, len(stream), err)
			}
		}
		for _, wrong := range [][2]uint64{{0, 1}, {5, 4}} {
			if _, err := c.Log(t.Context(), 1, wrong[0], wrong[1]); err == nil {
				t.Errorf("entries %v were sent", wrong)
			}
		}
		if _, err := c.Log(t.Context(), 0, 1, 5); err == nil {
			t.Error("the meta group's log was sent")
		}
	}
}
