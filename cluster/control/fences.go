package control

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/raftfsm/peer"
)

// Recoveries is a node's part in the recovery of shards.
type Recoveries interface {
	// MergeFences records the fences that another node knows, and returns this node's.
	MergeFences(theirs Fences) (Fences, error)
	// Remains describes this node's replicas of some shards, whether or not they are open.
	Remains(shards []uint32) (status.NodeRemains, error)
	// FindBackup returns the latest state of a shard that the backup location has. The error wraps ErrRefused if it
	// certainly has none.
	FindBackup(ctx context.Context, shard uint32) (status.ArchivedState, error)
	// Predecessor returns the ID of the cluster that this one has replaced, or "".
	Predecessor() string
	// Troubles returns why the recoveries that this node runs have last failed, by shard.
	Troubles() map[uint32]string
}

// Fences are the fences that a node knows. Nodes exchange them because a node that returns has outdated metadata.
type Fences struct {
	ClusterID string            `json:"cluster_id"`
	ByShard   map[uint32]uint64 `json:"by_shard,omitempty"`
	// Current is set in a response if the node has the latest metadata.
	Current bool `json:"current,omitempty"`
	// Closing is set in a response while a replica of the node that has an earlier fence is still open.
	Closing bool `json:"closing,omitempty"`
}

func (s *Server) handleFences(_ context.Context, theirs Fences) (Fences, error) {
	return s.Recoveries.MergeFences(theirs)
}

// RemainsRequest asks a node for its NodeRemains.
type RemainsRequest struct {
	Shards []uint32          `json:"shards"`
	Ping   []metadata.NodeID `json:"ping,omitempty"`
}

// lostPingTimeout is how long a node waits for another one that an operator is about to give up.
const lostPingTimeout = time.Second

func (s *Server) handleRemains(ctx context.Context, q RemainsRequest) (status.NodeRemains, error) {
	m, err := s.meta()
	if err != nil {
		return status.NodeRemains{}, err
	}
	remains, err := s.Recoveries.Remains(q.Shards)
	v := m.View()
	if err != nil || v == nil {
		return remains, err
	}
	ctx, cancel := context.WithTimeout(ctx, lostPingTimeout)
	defer cancel()
	var mu lock.Leaf
	var pings sync.WaitGroup
	predecessor := s.Recoveries.Predecessor()
	for _, n := range v.Metadata.Nodes {
		if !slices.Contains(q.Ping, n.ID) {
			continue
		}
		pings.Go(func() {
			p, err := m.opts.Client.Ping(ctx, n.Peer)
			mu.Lock()
			defer mu.Unlock()
			switch {
			case err == nil && p.Node == n.ID:
				remains.Reached = append(remains.Reached, n.ID)
			case predecessor != "" && peer.OtherCluster(err) == predecessor:
				remains.LeftBehind = append(remains.LeftBehind, n.ID)
			}
		})
	}
	pings.Wait()
	return remains, nil
}
