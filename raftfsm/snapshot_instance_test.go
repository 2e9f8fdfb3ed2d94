package raftfsm

import (
	"errors"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
)

// headLog records which entries were read without their data.
type headLog struct {
	*memoryLog
	heads []uint64
}

func (h *headLog) GetHead(index uint64, l *raft.Log) error {
	h.heads = append(h.heads, index)
	return h.GetLog(index, l)
}

// eagerTransport lets a test deliver a request as soon as Raft registers its heartbeat handler.
type eagerTransport struct {
	*hookTransport
	onHandlerSet func(handle func(raft.RPC))
}

func (e *eagerTransport) SetHeartbeatHandler(handle func(raft.RPC)) { e.onHandlerSet(handle) }

// twoMembers returns an unopened follower in term 1 of a group of two. Its log holds the configuration, followed by
// logs.
func twoMembers(t *testing.T, logs ...raft.Log) *node {
	t.Helper()
	n := newNode(t, "a")
	n.opts.Bootstrap = nil
	members := raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "a"}, {ID: "b", Address: "b"}}}
	for i, l := range append([]raft.Log{{Type: raft.LogConfiguration}}, logs...) {
		if l.Index, l.Term = uint64(i+1), 1; l.Type == raft.LogConfiguration {
			l.Data = raft.EncodeConfiguration(members)
		}
		if err := n.log.StoreLog(&l); err != nil {
			t.Fatal(err)
		}
	}
	if err := n.opts.Stable.SetUint64(keyCurrentTerm, 1); err != nil {
		t.Fatal(err)
	}
	return n
}

func fromLeader(prev, commit uint64) *raft.AppendEntriesRequest {
	return &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("b"), Addr: []byte("b")},
		Term: 1, PrevLogEntry: prev, PrevLogTerm: 1, LeaderCommitIndex: commit}
}

// TestHeadOnlyReadsEndBeforeRaftHandlesRequests delivers a request during Raft's startup. From then on entries must be
// read in full, because they may be applied or replicated.
func TestHeadOnlyReadsEndBeforeRaftHandlesRequests(t *testing.T) {
	entry := raft.Log{Data: (&engine.Batch{}).Seal(engine.Header{})}
	n := twoMembers(t, entry, entry, entry)
	log := &headLog{memoryLog: n.log}
	n.opts.Log = log
	before := 0
	n.opts.Transport = &eagerTransport{newHookTransport("a"), func(handle func(raft.RPC)) {
		before = len(log.heads)
		answer := make(chan raft.RPCResponse, 1)
		handle(raft.RPC{Command: fromLeader(2, 0), RespChan: answer})
		if a := <-answer; a.Error != nil {
			t.Error(a.Error)
		}
	}}
	n.open()
	defer n.close()
	if before == 0 || len(log.heads) != before {
		t.Errorf("entries read without their data: %v, of which %d before Raft handled requests", log.heads, before)
	}
}

// TestCheckpointWaitsForUnappliedConfigurations checks that Checkpoint returns ErrBehind while the log has
// configuration changes that cannot be applied yet, and succeeds once they commit.
func TestCheckpointWaitsForUnappliedConfigurations(t *testing.T) {
	entry := raft.Log{Data: (&engine.Batch{}).Seal(engine.Header{})}
	configuration := raft.Log{Type: raft.LogConfiguration}
	n := twoMembers(t, entry, configuration, configuration)
	p := newHookTransport("a")
	n.opts.Transport = p
	n.open()
	defer n.close()
	if err := <-sendRPC(t, p, fromLeader(2, 2)); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the first entry is applied", func() bool { return n.engine.AppliedIndex() == 2 })
	if err := n.group.Checkpoint(); !errors.Is(err, ErrBehind) {
		t.Error(err)
	}
	if err := <-sendRPC(t, p, fromLeader(4, 4)); err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(testTimeout); ; time.Sleep(time.Millisecond) {
		err := n.group.Checkpoint()
		if err == nil {
			return
		}
		if !errors.Is(err, ErrBehind) || time.Now().After(deadline) {
			t.Fatal(err)
		}
	}
}
