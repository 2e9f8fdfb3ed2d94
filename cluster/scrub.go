package cluster

import (
	"context"
	"net/http"
	"sync"

	"github.com/larder-db/larder/engine/keyspace"
)

// Each node verifies its own files, and each shard's leader compares the replicas' digests (server/node/scrub.go).

// ScrubStatus is the status of a node's scrubbing.
type ScrubStatus struct {
	Running      bool   `json:"running,omitempty" doc:"The node is verifying its files, or comparing the replicas of a shard that it leads"`
	Requested    bool   `json:"requested,omitempty" doc:"A requested scrub has not ended yet"`
	Verified     int64  `json:"verified,omitempty" doc:"End of the last complete verification of the node's files, in Unix milliseconds"`
	Compared     int64  `json:"compared,omitempty" doc:"End of the oldest of the last complete comparisons of the node's replicated shards, in Unix milliseconds"`
	Late         bool   `json:"late,omitempty" doc:"No verification has been completed for three times scrub-interval"`
	DamagedFiles int64  `json:"damaged_files,omitempty" doc:"Damaged files that the last or current verification has found"`
	Mismatches   int64  `json:"mismatches,omitempty" doc:"Ranges of keys in which the replicas of the node's shards differed, in the last or current comparison"`
	Problem      string `json:"problem,omitempty" doc:"The latest finding or failure"`

	UnverifiedFiles int64 `json:"unverified_files,omitempty" doc:"Files that the last or current verification has skipped, because of an error that does not indicate damage"`

	UncomparedShards int64 `json:"uncompared_shards,omitempty" doc:"Replicated shards that the node leads, and that have not been compared since a scrub was last requested"`
}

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
	Status() ScrubStatus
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

// ScrubStarted is the response to a request for a scrub.
type ScrubStarted struct {
	Skipped []NodeID `json:"skipped" doc:"Nodes that did not answer, or whose release cannot scrub"`
}

func (a admin) registerScrub() {
	register(a, http.MethodPost, "/v1/scrub", "scrub", "Verify the files of all nodes, and compare the replicas; the status shows the results",
		func(ctx context.Context, _ *noInput) (*body[ScrubStarted], error) {
			v, err := a.waitView(ctx)
			if err != nil {
				return nil, err
			}
			ctx, cancel := context.WithTimeout(ctx, changeTimeout)
			defer cancel()
			started := make([]bool, len(v.Metadata.Nodes))
			var calls sync.WaitGroup
			for i, n := range v.Metadata.Nodes {
				calls.Go(func() {
					_, err := ScrubRoute.Ask(ctx, a.Local, a.Client, &n, None{})
					started[i] = err == nil
				})
			}
			calls.Wait()
			out := ScrubStarted{Skipped: []NodeID{}}
			for i, n := range v.Metadata.Nodes {
				if !started[i] {
					out.Skipped = append(out.Skipped, n.ID)
				}
			}
			return &body[ScrubStarted]{out}, nil
		})
}
