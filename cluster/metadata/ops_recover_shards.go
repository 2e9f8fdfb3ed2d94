package metadata

import "slices"

// A recovery replaces the Raft group of a shard that has lost its quorum for good. DESIGN.md has the safety argument.

// RecoverySource is where a recovered shard gets its data from.
type RecoverySource string

// The sources of a recovery.
const (
	FromSurvivor RecoverySource = "survivor" // the founder's own replica
	FromBackup   RecoverySource = "backup"   // a backup, and the archived log after it
	FromNothing  RecoverySource = "empty"
)

// Recovery describes the new Raft group of a shard until its Founder has prepared it. It is never modified in place.
type Recovery struct {
	Source RecoverySource `json:"source" enum:"survivor,backup,empty"`
	// Cluster is this cluster, or its predecessor.
	Cluster string `json:"cluster,omitempty" doc:"The cluster whose backup is restored"`
	// Term is a multiple of termsPerRecovery.
	Term  uint64 `json:"term" doc:"The new group's terms are higher than this one, and the old group's are lower"`
	Begun int64  `json:"begun,omitempty" doc:"Unix milliseconds"`
}

const (
	// termsPerRecovery is the least distance between the terms of a shard's old and new group. The old one may have held
	// elections that no survivor knows of.
	termsPerRecovery = 1 << 20
	// entriesPerRecovery is the same for the indexes of a shard that starts empty.
	entriesPerRecovery = 1 << 36
	// maxFence is the highest fence that fits into a link number.
	maxFence = 1<<31 - 1
	// tokenMargin is by how many milliseconds a recovery advances the fencing tokens. It exceeds the error of a clock that the
	// nodes leave uncorrected.
	tokenMargin = 60_000
)

// EmptyIndex returns the index after which the log of an empty shard begins. In the archive, the new log then follows the earlier
// one, instead of abandoning all of it.
func (r *Recovery) EmptyIndex() uint64 { return r.Term / termsPerRecovery * entriesPerRecovery }

// IsEmptyStart reports whether a position is the one after which the log of an empty shard begins.
func IsEmptyStart(index, term uint64) bool {
	return term > 0 && term%termsPerRecovery == 0 && index == (&Recovery{Term: term}).EmptyIndex()
}

// WasRecoveredBetween reports whether a recovery lies between two terms of a shard.
func WasRecoveredBetween(earlier, later uint64) bool { return later >= earlier+termsPerRecovery }

// LinkNumber returns the number under which the replicas of a shard that have the same fence connect to each other. Fences
// are unique in a cluster, and the numbers derived from them exceed all shard IDs.
func LinkNumber(shard uint32, fence uint64) uint32 {
	if fence == 0 {
		return shard
	}
	return maxFence + 1 + uint32(fence)
}

// RecoverShards fences the Raft groups of some shards, and assigns each shard to the node that founds its new group. It also
// replaces a recovery that has not finished.
type RecoverShards struct {
	Shards []ShardRecovery `json:"shards"`
	// Lost are the nodes that the operator gives up. They become gone, so that their other replicas are replaced too.
	Lost []NodeID `json:"lost,omitempty"`
	// KnownFence is the highest fence, and TokenLead the highest lead of the fencing tokens, that a node has reported.
	KnownFence uint64 `json:"known_fence,omitempty"`
	TokenLead  int64  `json:"token_lead,omitempty"`
}

// ShardRecovery is one shard's part of RecoverShards.
type ShardRecovery struct {
	Shard   uint32 `json:"shard"`
	Founder NodeID `json:"founder"`
	// Fence and Term are the shard's when the plan was made.
	Fence uint64 `json:"fence,omitempty"`
	Term  uint64 `json:"term,omitempty"`
	// The Term of Recovery is the highest one that a replica or the archive has. Apply raises it.
	Recovery Recovery `json:"recovery"`
}

// Apply implements Op.
func (o RecoverShards) Apply(d Cluster) (Cluster, error) {
	next := d.Clone()
	next.NextID = max(next.NextID, o.KnownFence+1)
	for _, one := range o.Shards {
		if err := next.beginRecovery(one); err != nil {
			return d, err
		}
	}
	for _, id := range o.Lost {
		if n := next.Node(id); n != nil && n.State == NodeUp {
			n.State = NodeGone
		}
	}
	next.TokenLead = max(next.TokenLead, o.TokenLead) + tokenMargin
	return next, nil
}

// beginRecovery starts the recovery of one shard in a clone.
func (d *Cluster) beginRecovery(o ShardRecovery) error {
	s := d.Shard(o.Shard)
	switch {
	case s == nil:
		return Refuse("there is no shard %d", o.Shard)
	case s.Fence != o.Fence:
		return Refuse("another recovery of shard %d has just begun: see larder cluster status", s.ID)
	case s.Term != o.Term:
		return Refuse("shard %d has just elected a leader: see larder cluster status", s.ID)
	case d.Node(o.Founder) == nil:
		return Refuse("node %.40s is not a member", o.Founder)
	case d.NextID > maxFence:
		return Refuse("fences are exhausted")
	}
	r := o.Recovery
	r.Term = (max(r.Term, s.Term)/termsPerRecovery + 2) * termsPerRecovery
	s.Fence, s.Recovery = d.NextID, &r
	d.NextID++
	s.Replicas, s.Pinned = []NodeID{o.Founder}, false
	s.Founder, s.Born = o.Founder, false
	s.Leader, s.Term = "", r.Term // SetLeader now ignores the old group
	for m := d.ActiveMove(s.ID); m != nil; m = d.ActiveMove(s.ID) {
		d.endMove(m.ID)
	}
	for i := range d.Migrations {
		if m := &d.Migrations[i]; m.From == s.ID || m.To == s.ID {
			m.Attempt++ // a driver must not commit a step that only the old group has taken
		}
	}
	return nil
}

// EndRecovery records that the founder has prepared a shard's new group, which then serves clients. It is idempotent, and is
// refused if another recovery has replaced this one.
type EndRecovery struct {
	Shard uint32 `json:"shard"`
	Fence uint64 `json:"fence"`
}

// Apply implements Op.
func (o EndRecovery) Apply(d Cluster) (Cluster, error) {
	switch s := d.Shard(o.Shard); {
	case s == nil:
		return d, Refuse("there is no shard %d", o.Shard)
	case s.Fence != o.Fence:
		return d, Refuse("another recovery of shard %d has begun", o.Shard)
	case s.Recovery == nil:
		return d, nil
	}
	d = d.Clone()
	s := d.Shard(o.Shard)
	s.Recovery, s.Born = nil, true
	return d, nil
}

// isRecovering reports whether a recovery of the shard is in progress.
func (d *Cluster) isRecovering(shard uint32) bool {
	s := d.Shard(shard)
	return s != nil && s.Recovery != nil
}

// LastFence returns the fence of the latest recovery, or 0 if no shard has been recovered.
func (d *Cluster) LastFence() (fence uint64) {
	for i := range d.Shards {
		fence = max(fence, d.Shards[i].Fence)
	}
	return fence
}

// validateRecovery checks a shard's fence and its recovery. whose prefixes the messages.
func (d *Cluster) validateRecovery(f *Problems, whose string, s *Shard) {
	if s.Fence != 0 && s.Fence >= min(d.NextID, maxFence+1) {
		f.add("%s: its fence %d is not assigned yet", whose, s.Fence)
	}
	if r := s.Recovery; r != nil {
		f.Check(s.Fence != 0 && !s.Born, "%s: it is being recovered, but is born or has no fence", whose)
		f.Check(slices.Contains([]RecoverySource{FromSurvivor, FromBackup, FromNothing}, r.Source), "%s: unknown source %.50q", whose, r.Source)
		f.Check(r.Source != FromBackup || IsHexID(r.Cluster), "%s: its recovery names no cluster", whose)
	}
}
