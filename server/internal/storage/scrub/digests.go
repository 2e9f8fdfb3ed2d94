package scrub

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// A shard's leader compares the replicas one range of records at a time. It asks them to prepare, and proposes an empty
// marker entry. Each replica captures the range when it applies the marker (capture.go), so all digests describe
// the same log index, and writes continue. Replicas that differ from a majority are repaired like damaged ones. Without
// a majority the mismatch is only reported. Every replica records the progress, so that a new leader continues.

const (
	digestTimeout     = 5 * time.Second  // for each request to a replica, and for the marker
	digestOverhead    = time.Millisecond // estimated CPU time of a replica for the requests and the marker of one range
	maxDigestFailures = 3                // consecutive ones, after which a replica is left out of the run
)

// digestPass is the progress of the comparison of a shard's replicas.
type digestPass struct {
	scrubPass
	Next keyspace.DigestPosition `json:"next"`
}

func (s *Scrubber) digestPass(shard uint32) digestPass {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.Digests[shard]
}

func (s *Scrubber) updateDigestPass(shard uint32, change func(*digestPass)) {
	s.updateScrub(func(state *scrubState) {
		p := state.Digests[shard]
		change(&p)
		state.Digests[shard] = p
	})
}

// comparesHere reports whether the shard has several replicas, and this node leads it.
func comparesHere(sh *Shard) bool {
	if !sh.Group.CanRead() {
		return false
	}
	servers, _ := sh.Group.Configuration()
	return len(servers) >= 2
}

// compareShards continues or starts the comparisons that are due or requested, of the shards that this node leads.
func (s *Scrubber) compareShards(ctx context.Context, r *scrubRun) {
	state, interval := s.state(), s.Config.Load().ScrubInterval
	compare := func(sh *Shard) {
		pass := s.digestPass(sh.ID)
		if !comparesHere(sh) || !r.requested && !pass.isDue(time.Now(), state.firstDue(interval), interval) {
			return
		}
		c := &comparison{scrubRun: r, shard: sh, failures: map[raft.ServerID]int{}}
		if pass.Running && !r.requested {
			c.next, c.mismatches = pass.Next, pass.Findings
		}
		err := c.run(sh.Ctx)
		if err != nil && sh.Ctx.Err() == nil && ctx.Err() == nil && !errors.Is(err, errScrubInterrupted) && (r.requested || sh.Group.CanRead()) {
			c.noteProblem(fmt.Sprintf("the replicas of shard %d cannot be compared: %v", sh.ID, err))
		}
	}
	for _, sh := range s.node.Shards() {
		if sh.Use() {
			compare(sh)
			sh.Unuse()
		}
	}
}

// comparison is one run over a shard.
type comparison struct {
	*scrubRun
	shard      *Shard
	next       keyspace.DigestPosition
	mismatches int64
	failures   map[raft.ServerID]int
}

// replicaDigest is a replica's result for a range.
type replicaDigest struct {
	server raft.Server
	control.DigestResponse
}

// noteProblem shows a problem in the status, and logs it unless it is known.
func (c *comparison) noteProblem(problem string) {
	if problem = background.OneLine(problem); c.scrubber.digestPass(c.shard.ID).Problem != problem {
		c.scrubber.Log.Warn("scrub: " + problem)
		c.scrubber.updateDigestPass(c.shard.ID, func(p *digestPass) { p.Problem = problem })
	}
}

// run compares the remaining ranges.
func (c *comparison) run(ctx context.Context) error {
	for attempt := 1; ; {
		next, more := c.shard.Engine.Keys().NextDigestPosition(c.next)
		if !more {
			break
		}
		c.next = next
		cpu, err := c.compareRange(ctx)
		if err == nil {
			attempt = 1
		} else if attempt++; attempt > maxDigestFailures || !c.shard.Group.CanRead() {
			return err
		}
		if err := c.rest(ctx, 0, cpu, 0); err != nil {
			return err
		}
	}
	servers, _ := c.shard.Group.Configuration()
	c.ask(ctx, slices.DeleteFunc(slices.Clone(servers), c.isLeftOut), control.DigestFinish, 0)
	for _, s := range servers {
		if c.failures[s.ID] > 0 && c.mismatches == 0 {
			c.noteProblem(fmt.Sprintf("node %.8s was left out of the comparison of shard %d: it is down, behind, damaged or of another release", s.ID, c.shard.ID))
		}
	}
	c.scrubber.Log.Info("the scrub has compared the replicas", "shard", c.shard.ID, "mismatches", c.mismatches)
	return nil
}

func (c *comparison) isLeftOut(s raft.Server) bool { return c.failures[s.ID] >= maxDigestFailures }

// ask sends a step to the given replicas concurrently, and returns the responses of those that have succeeded.
func (c *comparison) ask(ctx context.Context, servers []raft.Server, step control.DigestStep, index uint64) (responses []replicaDigest) {
	ctx, cancel := context.WithTimeout(ctx, digestTimeout)
	defer cancel()
	node, q := c.scrubber.node, control.DigestRequest{Step: step, Shard: c.shard.ID, From: c.next, Index: index, Mismatches: c.mismatches}
	all, errs := make([]replicaDigest, len(servers)), make([]error, len(servers))
	var calls sync.WaitGroup
	for i, s := range servers {
		calls.Go(func() {
			all[i].server = s
			if string(s.ID) == node.ID() {
				all[i].DigestResponse, errs[i] = c.scrubber.Digest(ctx, q)
			} else {
				all[i].DigestResponse, errs[i] = node.RemoteDigest(ctx, metadata.NodeID(s.ID), q)
			}
		})
	}
	calls.Wait()
	for i, err := range errs {
		if err == nil {
			responses = append(responses, all[i])
		}
	}
	return responses
}

func serversOf(digests []replicaDigest) (servers []raft.Server) {
	for _, d := range digests {
		servers = append(servers, d.server)
	}
	return servers
}

// compareRange compares the range at c.next and advances that. It returns the CPU time of all replicas together, because
// this node does as much for the leaders of its other shards.
func (c *comparison) compareRange(ctx context.Context) (cpu time.Duration, err error) {
	group := c.shard.Group
	members, _ := group.Configuration()
	servers := slices.DeleteFunc(slices.Clone(members), c.isLeftOut)
	for _, s := range servers {
		c.failures[s.ID]++
	}
	cpu = time.Duration(len(members)) * digestOverhead
	errTooFew := errors.New("fewer than two are up to date, intact and of this release")
	prepared := c.ask(ctx, servers, control.DigestPrepare, c.shard.Engine.AppliedIndex())
	if len(prepared) < 2 {
		return cpu, errTooFew
	}
	marking, cancel := context.WithTimeout(ctx, digestTimeout)
	defer cancel()
	index, _, err := group.Mark(marking, raftfsm.Hold{}, digestLoop, func() {})
	if err == nil { // followers learn of a commit with the next entry
		_, _, err = group.Mark(marking, raftfsm.Hold{}, local.BackgroundLoop, func() {})
	}
	if err != nil {
		return cpu, err
	}
	digests := slices.DeleteFunc(c.ask(ctx, serversOf(prepared), control.DigestCollect, index), func(d replicaDigest) bool {
		return d.Index != index || d.Release != c.scrubber.Release || d.End.Compare(c.next) <= 0
	})
	for _, d := range digests {
		c.failures[d.server.ID] = 0
		cpu += min(time.Duration(d.CPU), time.Second)
	}
	if len(digests) < 2 {
		return cpu, errTooFew
	}
	end := slices.MinFunc(digests, func(a, b replicaDigest) int { return a.End.Compare(b.End) }).End
	sums := make([]uint64, len(digests))
	for i := range digests {
		sums[i] = digests[i].Before(end, c.next.Space)
	}
	if minority, equal := findMinority(sums, members); !equal {
		c.handleMismatch(ctx, index, digests, minority)
	}
	c.next = end
	return cpu, nil
}

// findMinority reports whether all sums are equal. If not, it returns the indexes of those that differ from a majority
// of all members, or nil if there is no such majority.
func findMinority(sums []uint64, members []raft.Server) (minority []int, equal bool) {
	for _, candidate := range sums {
		minority = nil
		for i, sum := range sums {
			if sum != candidate {
				minority = append(minority, i)
			}
		}
		if len(minority) == 0 || len(sums)-len(minority) > len(members)/2 {
			return minority, len(minority) == 0
		}
	}
	return nil, false
}

// handleMismatch records a mismatch, and has the replicas in the minority repaired.
func (c *comparison) handleMismatch(ctx context.Context, index uint64, digests []replicaDigest, minority []int) {
	c.mismatches++
	verdict := "there is no majority; see docs/failures.md#scrubbing"
	var diverged []raft.Server
	for _, i := range minority {
		diverged = append(diverged, digests[i].server)
		verdict = fmt.Sprintf("node %.8s is in the minority, and will be repaired", digests[i].server.ID)
	}
	c.scrubber.updateDigestPass(c.shard.ID, func(p *digestPass) { p.Findings = c.mismatches })
	if c.mismatches == 1 || len(diverged) > 0 {
		c.noteProblem(fmt.Sprintf("the replicas of shard %d differ at log index %d, from slot %d on: %s", c.shard.ID, index, c.next.Slot, verdict))
	}
	c.ask(ctx, diverged, control.DigestDiverged, index)
}
