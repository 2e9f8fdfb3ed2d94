package node

import (
	"context"
	"io"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/storage/warmup"
	"github.com/larder-db/larder/server/internal/work"
)

// This file connects the node to package warmup.

// Warmup reports whether any shard is still warming up after the start, and how many of the total listed entries have
// been processed. On followers the counts later refer to the leaders' lists.
func (n *Node) Warmup() (running bool, loaded, total int64) {
	for _, sh := range n.Local() {
		r, l, t := sh.warmup.Progress()
		running, loaded, total = running || r, loaded+l, total+t
	}
	return running, loaded, total
}

// saveHotListsPeriodically calls NoteHot every warmup.SaveInterval until ctx ends.
func (n *Node) saveHotListsPeriodically(ctx context.Context) {
	for range background.Every(ctx, warmup.SaveInterval, nil) {
		n.NoteHot()
	}
}

// NoteHot starts to save the hot key list of each shard.
func (n *Node) NoteHot() {
	for _, sh := range n.Local() {
		sh.warmup.StartSave(len(n.Local()))
	}
}

func (n *Node) saveHotListsAtStop() {
	deadline := time.Now().Add(warmup.StopTimeout)
	n.Each(func(sh *Shard) { sh.warmup.SaveAtStop(len(n.Local()), deadline) })
}

// warmupHost implements warmup.Node, which documents its methods.
type warmupHost struct{ node *Node }

func (h warmupHost) NewTask(k work.Kind) *work.Task { return h.node.newTask(k) }

func (h warmupHost) LoadWhile(ctx context.Context, shard uint32, more func() bool) {
	if sh := h.node.Shard(shard); sh != nil {
		urgency := func() work.Urgency { return work.Urgent.If(h.node.Serving().Idle()) }
		sh.memory.LoadWhile(ctx, func() *work.Task { return h.node.pacer.cpu.NewTask(work.Warmup, urgency) }, more)
	}
}

func (h warmupHost) FetchHotFile(ctx context.Context, from metadata.NodeID, shard uint32, q control.HotQuery, to io.Writer) error {
	m := h.node.Member
	address := m.resolveAddress(raft.ServerID(from))
	if address == "" {
		return raftfsm.ErrNotLeader
	}
	return m.Client.Hot(ctx, string(address), shard, q, to)
}
