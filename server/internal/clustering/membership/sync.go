package membership

import (
	"context"
	"fmt"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/lock"
)

// Without appendfsync always, Raft's acknowledgements do not tell what a follower has synced. While a client waits in
// WAITAOF, the leader therefore asks its followers to sync, and they reply with their last entry. If that entry has the
// leader's term, the follower's log equals the leader's up to it.

const (
	syncRequestTimeout = 5 * time.Second
	// syncRetryDelay is the delay after a failed request.
	syncRetryDelay = 250 * time.Millisecond
)

// syncRequests is the state of the sync requests for one shard.
type syncRequests struct {
	mu     lock.Leaf
	byNode map[string]syncRequest
}

type syncRequest struct {
	inFlight  bool
	notBefore time.Time
	synced    control.SyncedEntry
}

// RequestSync has a node sync its log in the background, unless an earlier request is still in flight. node is a follower
// of the shard, or this node. Progress reports the result.
func (m *Member) RequestSync(shard uint32, node string) {
	sh := m.node.Shard(shard)
	if sh == nil || !sh.syncs.begin(node) {
		return
	}
	m.syncing.Go(func() {
		if node == m.ID.Node {
			sh.syncs.end(node, control.SyncedEntry{}, m.node.SyncLog())
			return
		}
		ctx, cancel := context.WithTimeout(sh.Ctx, syncRequestTimeout)
		defer cancel()
		last, err := control.SyncedEntry{}, control.ErrNoMetadata
		if v := m.View(); v != nil {
			last, err = control.SyncRoute.Call(ctx, m.Client, v.Address(metadata.NodeID(node)), control.SyncRequest{Group: shard})
		}
		sh.syncs.end(node, last, err)
	})
}

// syncLog implements control.Options.SyncLog.
func (m *Member) syncLog(shard uint32) (last control.SyncedEntry, err error) {
	sh := m.node.Shard(shard)
	if sh == nil || !sh.Use() {
		return last, fmt.Errorf("this node has no replica of shard %d", shard)
	}
	defer sh.Unuse()
	last.Index = sh.Group.LastIndex()
	if last.Term, err = sh.Group.TermAt(last.Index); err != nil {
		return last, fmt.Errorf("entry %d of shard %d: %w", last.Index, shard, err)
	}
	return last, m.node.SyncLog()
}

// begin reports whether a request to node may start now, and if so marks it as in flight.
func (x *syncRequests) begin(node string) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	r := x.byNode[node]
	if r.inFlight || time.Now().Before(r.notBefore) {
		return false
	}
	if x.byNode == nil {
		x.byNode = map[string]syncRequest{}
	}
	r.inFlight = true
	x.byNode[node] = r
	return true
}

// end records the result of a request.
func (x *syncRequests) end(node string, synced control.SyncedEntry, err error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if err != nil {
		x.byNode[node] = syncRequest{synced: x.byNode[node].synced, notBefore: time.Now().Add(syncRetryDelay)}
		return
	}
	x.byNode[node] = syncRequest{synced: synced}
}

// syncedIndex returns the last index that node is known to have synced of the log of the leader of term.
func (x *syncRequests) syncedIndex(node string, term uint64) uint64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	if last := x.byNode[node].synced; last.Term == term {
		return last.Index
	}
	return 0
}
