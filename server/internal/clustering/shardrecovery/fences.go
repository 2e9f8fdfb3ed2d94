package shardrecovery

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/raftfsm"
)

// Both records are in raft.db. A node that has never seen a recovery has neither.
var (
	keyFence       = []byte("Fence")       // of a shard's replica, as a number
	keyKnownFences = []byte("KnownFences") // of the meta group: the highest fence of each shard, in JSON
)

// isNotFound reports whether a stable store lacks a record. Raft prescribes the text of that error.
func isNotFound(err error) bool { return err != nil && err.Error() == "not found" }

// StoredFence returns the fence of a replica, given its part of raft.db.
func StoredFence(stable raft.StableStore) (uint64, error) {
	fence, err := stable.GetUint64(keyFence)
	if err != nil && !isNotFound(err) {
		return 0, fmt.Errorf("read the replica's fence: %w", err)
	}
	return fence, nil
}

// StoreFence sets the fence of a closed replica.
func StoreFence(stable raft.StableStore, fence uint64) error {
	if stored, err := StoredFence(stable); err == nil && stored == fence {
		return nil
	}
	if err := stable.SetUint64(keyFence, fence); err != nil {
		return fmt.Errorf("store the replica's fence: %w", err)
	}
	return nil
}

// ForgetKnownFences is for a stopped node that continues with metadata which may lack the latest recoveries. meta is the meta
// group's part of raft.db.
func ForgetKnownFences(meta raft.StableStore) error { return meta.Set(keyKnownFences, []byte("{}")) }

// Load reads the fences that the node knows. The node must be a member of its cluster.
func (s *Service) Load() error {
	known := map[uint32]uint64{}
	text, err := s.node.Stable(metadata.MetaGroup).Get(keyKnownFences)
	if err == nil {
		err = json.Unmarshal(text, &known)
	}
	if err != nil && !isNotFound(err) {
		return fmt.Errorf("read the fences of recovered shards: %w", err)
	}
	s.setKnown(known)
	s.removeScratchStores()
	return nil
}

// known returns the highest known fence of each shard that has been recovered. The caller must not modify the map.
func (s *Service) known() map[uint32]uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.known
}

func (s *Service) setKnown(known map[uint32]uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.known = known
}

// MayOpen reports whether the node's replica of a shard belongs to the shard's latest Raft group, as far as the node knows.
func (s *Service) MayOpen(shard uint32) bool {
	known := s.known()[shard]
	if known == 0 {
		return true
	}
	fence, err := StoredFence(s.node.Stable(shard))
	return err == nil && fence >= known
}

// openFencedReplicas returns the open shards that must be closed.
func (s *Service) openFencedReplicas() (ids []uint32) {
	for _, sh := range s.node.Replicas() {
		if !s.MayOpen(sh.ID) {
			ids = append(ids, sh.ID)
		}
	}
	return ids
}

// maxKnownFences bounds the fences that a node accepts from others. Those of removed shards are kept.
const maxKnownFences = 16 * metadata.MaxShards

// record adds fences to the known ones. They are in force even if they cannot be stored, as on a full disk.
func (s *Service) record(fences map[uint32]uint64) error {
	s.recording <- struct{}{}
	defer func() { <-s.recording }()
	before := s.known()
	known := maps.Clone(before)
	for shard, fence := range fences {
		if fence > known[shard] && (len(known) < maxKnownFences || known[shard] > 0) {
			known[shard] = fence
		}
	}
	if maps.Equal(known, before) {
		return nil
	}
	s.setKnown(known)
	s.node.Wake()
	return s.storeKnown(known)
}

func (s *Service) storeKnown(known map[uint32]uint64) error {
	text, err := json.Marshal(known)
	if err == nil {
		err = s.node.Stable(metadata.MetaGroup).Set(keyKnownFences, text)
	}
	if err != nil {
		return fmt.Errorf("store the fences of recovered shards: %w", err)
	}
	return nil
}

// syncKnown stores the known fences, in case an earlier attempt has failed.
func (s *Service) syncKnown() error {
	s.recording <- struct{}{}
	defer func() { <-s.recording }()
	return s.storeKnown(s.known())
}

// LearnFences records the fences in the metadata. It must precede opening the replicas that v lists.
func (s *Service) LearnFences(v *metadata.View) error {
	fences := fencesIn(v)
	for id := range fences {
		shard := v.Shard(id)
		if !s.hasOnlyReplica(v, shard) {
			continue
		}
		// No other replica could replace this one. It lacks its fence if larder repair has rebuilt raft.db.
		stable := s.node.Stable(shard.ID)
		fence, err := StoredFence(stable)
		if err == nil {
			err = StoreFence(stable, max(fence, shard.Fence))
		}
		if err != nil {
			return err
		}
	}
	return s.record(fences)
}

// hasOnlyReplica reports whether this node is the only member of a shard's current Raft group.
func (s *Service) hasOnlyReplica(v *metadata.View, shard *metadata.Shard) bool {
	return shard.Recovery == nil && slices.Equal(shard.Replicas, []metadata.NodeID{s.node.Self().ID}) &&
		!slices.ContainsFunc(v.Metadata.Moves, func(m metadata.Move) bool { return m.Shard == shard.ID })
}

var errNotLoaded = errors.New("this node is not a member of a cluster yet")

// MergeFences implements control.Recoveries.
func (s *Service) MergeFences(theirs control.Fences) (control.Fences, error) {
	switch {
	case s.known() == nil:
		return control.Fences{}, errNotLoaded
	case theirs.ClusterID != s.node.ClusterID():
		return control.Fences{}, errors.New("this node belongs to another cluster")
	}
	isCurrent := s.node.HasLatestMetadata()
	err := s.record(theirs.ByShard)
	if meta := s.node.Meta(); meta != nil && meta.View() != nil {
		err = errors.Join(err, s.record(fencesIn(meta.View())))
	}
	if err != nil {
		s.log.Warn("after a restart, this node has to learn of a recovery again", "error", err)
	}
	return control.Fences{ClusterID: theirs.ClusterID, ByShard: s.known(), Current: isCurrent, Closing: len(s.openFencedReplicas()) > 0}, nil
}

// exchange exchanges fences with the node at an address. The result is zero if that fails.
func (s *Service) exchange(ctx context.Context, address string) control.Fences {
	own := control.Fences{ClusterID: s.node.ClusterID(), ByShard: s.known()}
	theirs, err := control.FencesRoute.Call(ctx, s.node.Client(), address, own)
	if err != nil || theirs.ClusterID != own.ClusterID {
		return control.Fences{}
	}
	_ = s.record(theirs.ByShard) // they are in force anyway
	return theirs
}

const (
	// askTimeout is how long a starting node waits for another one that has the latest metadata.
	askTimeout = time.Second
	// announceTimeout is how long a founder waits for each node.
	announceTimeout = 2 * time.Second
)

// AskForFences learns of the recoveries that the node has missed while it was down, from the nodes that visitMembers finds. It must
// precede opening any shard, because the node's own metadata catches up too late: its replicas could be elected by then.
func (s *Service) AskForFences(ctx context.Context, visitMembers func(ctx context.Context, visit func(address string))) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	visitMembers(ctx, func(address string) {
		if s.exchange(ctx, address).Current {
			cancel()
		}
	})
}

// announce notifies all reachable nodes of a fence. It returns errNotYet while one of them still has a fenced replica open.
func (s *Service) announce(ctx context.Context, v *metadata.View, fence uint64) error {
	release, err := acquire(ctx, s.announcing)
	if err != nil {
		return err
	}
	defer release()
	if fence <= s.announced {
		return nil
	}
	asking, cancel := context.WithTimeout(ctx, announceTimeout)
	defer cancel()
	var closing atomic.Pointer[string]
	var calls sync.WaitGroup
	for _, n := range v.Metadata.Nodes {
		if n.ID == s.node.Self().ID {
			continue
		}
		calls.Go(func() {
			if s.exchange(asking, n.Peer).Closing {
				closing.Store(&n.Client)
				cancel()
			}
		})
	}
	calls.Wait()
	if node := closing.Load(); node != nil {
		return fmt.Errorf("%w: node %s has not closed its old replica; check its links and its disk, or stop it", errNotYet, *node)
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	s.announced = v.Metadata.LastFence()
	return nil
}

// replaceReplica sets a closed replica aside, and leaves an empty one with the given fence.
func (s *Service) replaceReplica(shard uint32, fence uint64) error {
	if stored, err := StoredFence(s.node.Stable(shard)); err != nil || stored >= fence {
		return err
	}
	if err := s.setAside(shard); err != nil {
		return err
	}
	return s.admit(shard, fence)
}

// setAside moves a closed replica's store and log out of the way, and discards its term and vote.
func (s *Service) setAside(shard uint32) error {
	last := s.lastEntry(shard)
	path, err := s.node.Dir().SetAsideFenced(s.node.Log(), shard)
	if err != nil {
		return fmt.Errorf("set the old replica aside: %w", err)
	}
	if path != "" {
		s.log.Warn("a replica from before the shard's recovery has been set aside; it may have writes that the shard lacks, and stays until you delete it",
			"event", "recovery", "shard", shard, "kept_in", path, "last_index", last.Index, "last_term", last.Term, "last_write", backup.Moment(last.Time))
	}
	return raftfsm.ResetStable(s.node.Stable(shard))
}

// admit raises the fence of a closed replica, which the node then opens.
func (s *Service) admit(shard uint32, fence uint64) error {
	err := StoreFence(s.node.Stable(shard), fence)
	s.node.Wake()
	return err
}

// fencesIn returns the fences of the shards that have one.
func fencesIn(v *metadata.View) map[uint32]uint64 {
	fences := map[uint32]uint64{}
	for i := range v.Metadata.Shards {
		if shard := &v.Metadata.Shards[i]; shard.Fence > 0 {
			fences[shard.ID] = shard.Fence
		}
	}
	return fences
}
