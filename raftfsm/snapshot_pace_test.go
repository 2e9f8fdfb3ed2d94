package raftfsm

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
)

func TestSnapshotIsThrottledUnlessTheLogGrowsTooLong(t *testing.T) {
	paces, urgent := 0, false
	p := &pacedWriter{to: io.Discard, step: func(_ int, urgent bool) {
		if !urgent {
			paces++
		}
	}, checkUrgent: func() bool { return urgent }}
	frame := make([]byte, urgencyCheckBytes)
	for _, urgent = range []bool{false, true, false} {
		paces = 0
		if n, err := p.Write(frame); n != len(frame) || err != nil || (paces == 0) != urgent {
			t.Errorf("urgent %t: wrote %d bytes with the error %v, and paced %d times", urgent, n, err, paces)
		}
	}
	paces = 0
	p.to = checkedWriter{io.Discard, func() error { return io.ErrClosedPipe }}
	if _, err := p.Write(frame); !errors.Is(err, io.ErrClosedPipe) || paces != 0 {
		t.Errorf("a failed write: got the error %v and %d paces, want its error and none", err, paces)
	}
}

func TestThrottlingAfterAnInstallEndsForGood(t *testing.T) {
	var none *applyPacer
	if none.isActive() {
		t.Error("a group that has installed nothing is throttled")
	}
	for _, end := range []string{"time", "leads", "stopped"} {
		state, paces := "", 0
		p := &applyPacer{pace: func() { paces++ }, deadline: maxApplyThrottle,
			now:      func() time.Duration { return map[string]time.Duration{"time": maxApplyThrottle}[state] },
			isLeader: func() bool { return state == "leads" }, stopped: func() bool { return state == "stopped" }}
		for _, state = range []string{"", "", end, ""} {
			p.step()
		}
		if paces != 2 || p.isActive() {
			t.Errorf("%s: got %d paces and active %t, want 2 and false", end, paces, p.isActive())
		}
	}
}

func TestPacerFollowsEachEntry(t *testing.T) {
	e := openFakeEngine(&fakeDisk{})
	e.onApply = func(index uint64, _ *engine.Batch) error {
		e.events.add(fmt.Sprint("apply ", index))
		return nil
	}
	no := func() bool { return false }
	p := &applyPacer{pace: func() { e.events.add("pace") }, now: func() time.Duration { return 0 }, isLeader: no, stopped: no, deadline: maxApplyThrottle}
	f := newIdleInstance(t, Options{Engine: e}).fsm
	f.instance.pacer = p
	b := engine.Batch{}
	b.AddWrite(command.Lookup([]byte("SET")), 0, [][]byte{[]byte("SET"), []byte("k"), []byte("v")})
	entry := b.Seal(engine.Header{})
	f.ApplyBatch([]*raft.Log{{Index: 1, Data: entry}, {Index: 2, Data: entry}})
	if got := e.events.take(); !slices.Equal(got, []string{"apply 1", "pace", "apply 2", "pace"}) {
		t.Errorf("%q", got)
	}
	p.finished.Store(true)
	f.ApplyBatch([]*raft.Log{{Index: 3, Data: entry}})
	if got := e.events.take(); !slices.Equal(got, []string{"apply 3"}) {
		t.Errorf("%q", got)
	}
}
