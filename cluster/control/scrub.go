package control

import (
	"context"

	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine/keyspace"
)

// DigestStep is a step of the comparison of a shard's replicas.
type DigestStep string

// The steps. For each range the leader sends DigestPrepare, proposes a marker entry, and sends DigestCollect.
const (
	DigestPrepare  DigestStep = "prepare"  // capture the range at the first marker entry above Index
	DigestCollect  DigestStep = "collect"  // return the digest of that range
	DigestDiverged DigestStep = "diverged" // the receiver differs from the majority at Index
	DigestFinish   DigestStep = "finish"   // the comparison is complete
)

// DigestRequest is a leader's request to a replica.
type DigestRequest struct {
	Step       DigestStep              `json:"step"`
	Shard      uint32                  `json:"shard"`
	From       keyspace.DigestPosition `json:"from"`
	Index      uint64                  `json:"index"`
	Mismatches int64                   `json:"mismatches"` // in this comparison so far
}

// DigestResponse is the response to DigestCollect.
type DigestResponse struct {
	keyspace.RangeDigest
	Index   uint64 `json:"index"`   // of the marker entry
	Release string `json:"release"` // different releases may encode the same value differently
	CPU     int64  `json:"cpu"`     // nanoseconds spent
}

// Scrubber is a node's interface to its scrubbing.
type Scrubber interface {
	Status() status.ScrubStatus
	// Start starts a scrub of this node's files, and of the shards that it leads.
	Start()
	Digest(ctx context.Context, q DigestRequest) (DigestResponse, error)
}

func (s *Server) handleScrub(context.Context, None) (None, error) {
	s.Scrubber.Start()
	return None{}, nil
}

func (s *Server) handleDigest(ctx context.Context, q DigestRequest) (DigestResponse, error) {
	return s.Scrubber.Digest(ctx, q)
}
