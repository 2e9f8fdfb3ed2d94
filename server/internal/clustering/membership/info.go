package membership

import (
	"slices"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/raftfsm"
)

// ReplicaFigures holds the INFO metrics about a shard's replicas, as far as this node knows them.
type ReplicaFigures struct {
	Silent        int    // replicas on unresponsive nodes, excluding read replicas
	ReadersWanted int    // configured number of read replicas
	Readers       int    // read replicas on responsive nodes; the leader counts only members of the Raft group
	ReaderLag     uint64 // committed entries that the slowest of them lacks; 0 unless this node leads
}

// CountReplicas counts the replicas of a shard that is open here, given its commit index.
func (m *Member) CountReplicas(shard uint32, committed uint64) (f ReplicaFigures) {
	v, sh := m.View(), m.node.Shard(shard)
	if v == nil || sh == nil || v.Shard(shard) == nil {
		return f
	}
	s := v.Shard(shard)
	silent, readers, followers := m.unresponsiveFilter(), plan.Readers(v.Metadata, s), sh.Group.Followers()
	f.ReadersWanted = v.Metadata.ReadReplicas
	for _, id := range s.Replicas {
		at := slices.IndexFunc(followers, func(r raftfsm.Follower) bool { return metadata.NodeID(r.ID) == id })
		switch {
		case !slices.Contains(readers, id):
			if silent(id) {
				f.Silent++
			}
		case silent(id):
		case len(followers) == 0:
			f.Readers++
		case at >= 0:
			f.Readers++
			f.ReaderLag = max(f.ReaderLag, committed-min(followers[at].Match, committed))
		}
	}
	return f
}

// DocumentFigures holds the INFO metrics about the cluster metadata.
type DocumentFigures struct {
	plan.Imbalance
	Bytes   int // encoded size; cluster.MaxDocument is the limit
	version uint64
}

// DocumentFigures returns the metrics of the current cluster metadata. They are computed once per version.
func (m *Member) DocumentFigures() DocumentFigures {
	v := m.View()
	if v == nil {
		return DocumentFigures{Imbalance: plan.Imbalance{Replicas: 1, Slots: 1}}
	}
	if f := m.documentFigures.Load(); f != nil && f.version == v.Metadata.Version {
		return *f
	}
	encoded, _ := v.Metadata.Encode() // it was stored, so it can be encoded
	f := DocumentFigures{Imbalance: plan.ImbalanceOf(v.Metadata), Bytes: len(encoded), version: v.Metadata.Version}
	m.documentFigures.Store(&f)
	return f
}
