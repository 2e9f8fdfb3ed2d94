package metadata

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
)

// Problems collects up to 100 validation errors.
type Problems []error

// Check adds an error unless ok is true.
func (f *Problems) Check(ok bool, format string, args ...any) {
	if !ok {
		f.add(format, args...)
	}
}

// add adds an error. Loops over all shards or slots call it instead of check, which allocates its arguments even if ok
// is true.
func (f *Problems) add(format string, args ...any) {
	if len(*f) < 100 {
		*f = append(*f, fmt.Errorf(format, args...))
	}
}

// Validate checks the metadata's invariants, and returns an error that lists the first 100 violations.
func (d *Cluster) Validate() error { return d.validateAfter(nil) }

// validateAfter is Validate for the successor of valid metadata with the given users.
func (d *Cluster) validateAfter(validUsers []User) error {
	var f Problems
	f.Check(IsHexID(d.ClusterID), "the cluster's ID %.50q is not 40 hexadecimal digits", d.ClusterID)
	f.Check(d.Origin == nil || IsHexID(d.Origin.Cluster), "the cluster's origin names no cluster")
	f.Check(d.ReplicationFactor >= 1 && d.ReplicationFactor <= MaxReplicas,
		"the replication factor %d is not between 1 and %d", d.ReplicationFactor, MaxReplicas)
	f.Check(d.ReadReplicas >= 0 && d.TotalReplicas() <= MaxReplicas, "%d read replicas and %d other replicas exceed the maximum of %d", d.ReadReplicas, d.ReplicationFactor, MaxReplicas)
	f.Check(len(d.Nodes) <= MaxNodes, "%d nodes, more than %d", len(d.Nodes), MaxNodes)
	f.Check(len(d.Shards) <= MaxShards, "%d shards, more than %d", len(d.Shards), MaxShards)
	f.Check(len(d.Moves) <= MaxMoves, "%d moves, more than %d", len(d.Moves), MaxMoves)
	f.Check(len(d.Migrations) <= MaxMigrations, "%d migrations, more than %d", len(d.Migrations), MaxMigrations)
	if len(f) > 0 {
		return errors.Join(f...) // the remaining checks rely on these limits
	}
	members := d.validateNodes(&f)
	d.validateShards(&f, members)
	d.validatePlacements(&f)
	d.validateMoves(&f)
	d.validateMigrations(&f)
	d.validateReshard(&f)
	d.validateAutoBalance(&f)
	d.validateTogether(&f)
	validateUsers(&f, d.Users.list(), validUsers)
	d.validateDatabases(&f)
	validateSettings(&f, d.Settings)
	return errors.Join(f...)
}

// validateNodes checks the nodes and the meta group's voters, and returns the set of node IDs.
func (d *Cluster) validateNodes(f *Problems) map[NodeID]bool {
	f.Check(len(d.Nodes) > 0, "there are no nodes")
	ids := make(map[NodeID]bool, len(d.Nodes))
	for i := range d.Nodes {
		n := &d.Nodes[i]
		if ids[n.ID] {
			f.add("node %s is listed twice", n.ID)
		}
		ids[n.ID] = true
		n.validate(f)
	}
	f.Check(len(d.Voters)%2 == 1 && len(d.Voters) <= MaxMetaVoters,
		"%d voters of the meta group: an odd number up to %d is needed", len(d.Voters), MaxMetaVoters)
	validateMembers(f, "the meta group", d.Voters, ids)
	return ids
}

// Validate returns an error that lists all invalid fields of the node.
func (n *Node) Validate() error {
	var f Problems
	n.validate(&f)
	return errors.Join(f...)
}

func (n *Node) validate(f *Problems) {
	f.Check(IsHexID(string(n.ID)), "the node's ID %.50q is not 40 hexadecimal digits", n.ID)
	f.Check(IsAddress(n.Client), "node %.50s: the client address %.300q is not host:port", n.ID, n.Client)
	f.Check(n.Secure == "" || IsAddress(n.Secure), "node %.50s: the client address with TLS %.300q is not host:port", n.ID, n.Secure)
	n.External.validate(f, n.ID)
	f.Check(IsAddress(n.Peer), "node %.50s: the peer address %.300q is not host:port", n.ID, n.Peer)
	f.Check(n.Admin == "" || IsAddress(n.Admin), "node %.50s: the admin address %.300q is not host:port", n.ID, n.Admin)
	f.Check(isPrintable(n.Zone), "node %.50s: the zone %.300q is not plain text of up to %d bytes", n.ID, n.Zone, MaxText)
	f.Check(isPrintable(n.Release), "node %.50s: the release %.300q is not plain text of up to %d bytes", n.ID, n.Release, MaxText)
	f.Check(isPrintable(n.Directives), "node %.50s: the directives %.300q are not plain text of up to %d bytes", n.ID, n.Directives, MaxText)
	f.Check(n.FeatureLevel >= 1 && n.FeatureLevel <= 255, "node %.50s: the feature level %d is not between 1 and 255", n.ID, n.FeatureLevel)
	f.Check(slices.Contains([]NodeState{NodeUp, NodeDraining, NodeGone}, n.State), "node %.50s: unknown state %.50q", n.ID, n.State)
}

// validateMembers checks that list contains only members, and no duplicates. owner prefixes the messages.
func validateMembers(f *Problems, owner string, list []NodeID, members map[NodeID]bool) {
	for i, id := range list {
		if !members[id] {
			f.add("%s: %.50q is not a member", owner, id)
		}
		if slices.Contains(list[:i], id) {
			f.add("%s: %s is listed twice", owner, id)
		}
	}
}

// validateShards checks the shards' IDs and replicas, and that every slot has exactly one owner. members is the set of
// node IDs.
func (d *Cluster) validateShards(f *Problems, members map[NodeID]bool) {
	f.Check(len(d.Shards) > 0, "there are no shards")
	ids := make(map[uint32]bool, len(d.Shards))
	var owners [Slots]uint32
	for i := range d.Shards {
		s := &d.Shards[i]
		whose := "shard " + strconv.FormatUint(uint64(s.ID), 10)
		f.Check(s.ID != MetaGroup, "a shard has the number of the meta group")
		if s.ID > d.LastShard {
			f.add("%s: its ID has not been assigned yet", whose)
		}
		if ids[s.ID] {
			f.add("%s is listed twice", whose)
		}
		ids[s.ID] = true
		if len(s.Replicas) == 0 || len(s.Replicas) > MaxReplicas {
			f.add("%s: %d replicas, not 1 … %d", whose, len(s.Replicas), MaxReplicas)
		}
		validateMembers(f, whose, s.Replicas, members)
		if !s.Born && !slices.Contains(s.Replicas, s.Founder) {
			f.add("%s: its bootstrap node %.50q is not one of its replicas", whose, s.Founder)
		}
		d.validateRecovery(f, whose, s)
		validateRanges(f, whose, s.Slots)
		for _, r := range s.Slots {
			for slot := int(r.From); slot <= int(r.To) && slot < Slots; slot++ {
				if owners[slot] != 0 {
					f.add("slot %d is owned by shard %d and by shard %d", slot, owners[slot], s.ID)
				}
				owners[slot] = s.ID
			}
		}
	}
	for slot, owner := range &owners {
		if owner == 0 {
			f.add("slot %d has no owner", slot)
		}
	}
}

// validateRanges checks that ranges are valid, sorted and not adjacent. owner prefixes the messages.
func validateRanges(f *Problems, owner string, ranges []Range) {
	for i, r := range ranges {
		if r.From > r.To || r.To >= Slots {
			f.add("%s: invalid slot range %d to %d", owner, r.From, r.To)
		}
		if i > 0 && int(r.From) <= int(ranges[i-1].To)+1 {
			f.add("%s: the slots from %d on are not sorted, or are adjacent", owner, r.From)
		}
	}
}

// validateMoves checks that each move has a unique ID and that its shard's replicas show its outcome.
func (d *Cluster) validateMoves(f *Problems) {
	type place struct {
		shard uint32
		node  NodeID
	}
	ids, taken := map[uint64]bool{}, map[place]bool{}
	for _, m := range d.Moves {
		whose := fmt.Sprintf("move %d", m.ID)
		f.Check(!ids[m.ID] && m.ID < d.NextID, "%s: its ID is used twice, or not assigned yet", whose)
		ids[m.ID] = true
		s := d.Shard(m.Shard)
		f.Check(s != nil, "%s: there is no shard %d", whose, m.Shard)
		f.Check(m.From != "" || m.To != "", "%s: it has neither a source nor a destination", whose)
		for _, id := range []NodeID{m.From, m.To} {
			f.Check(id == "" || !taken[place{m.Shard, id}], "%s: another move of the shard involves node %.50q", whose, id)
			taken[place{m.Shard, id}] = true
		}
		if s != nil {
			f.Check(m.To == "" || slices.Contains(s.Replicas, m.To), "%s: %.50q is not one of the shard's replicas", whose, m.To)
			f.Check(m.From == "" || !slices.Contains(s.Replicas, m.From), "%s: %.50q is still one of the shard's replicas", whose, m.From)
		}
	}
}

// validateMigrations checks that each migration has a unique ID, that its slots have the owner that its state implies,
// and that no slot is in two migrations.
func (d *Cluster) validateMigrations(f *Problems) {
	if len(d.Migrations) == 0 {
		return
	}
	ids := map[uint64]bool{}
	for i, m := range d.Migrations {
		whose := fmt.Sprintf("migration %d", m.ID)
		f.Check(!ids[m.ID] && m.ID < d.NextID, "%s: its ID is used twice, or not assigned yet", whose)
		ids[m.ID] = true
		f.Check(d.Shard(m.From) != nil && d.Shard(m.To) != nil, "%s: there is no shard %d, or no shard %d", whose, m.From, m.To)
		f.Check(m.From != m.To, "%s: from a shard to itself", whose)
		f.Check(len(m.Slots) > 0, "%s: it has no slots", whose)
		validateRanges(f, whose, m.Slots)
		owner, known := map[MigrationState]uint32{MigrationCopying: m.From, MigrationOwned: m.From,
			MigrationFlipped: m.To, MigrationCanceled: m.From}[m.State]
		f.Check(known, "%s: unknown state %.50q", whose, m.State)
		if d.Shard(owner) != nil {
			f.Check(len(d.unownedSlots(m.Databases.OrAll(), owner, m.Slots)) == 0, "%s: shard %d does not own all of its slots", whose, owner)
		}
		for _, other := range d.Migrations[:i] {
			if shared := SubtractRanges(m.Slots, SubtractRanges(m.Slots, other.Slots)); len(shared) > 0 && other.Databases.OrAll().Overlaps(m.Databases.OrAll()) {
				f.add("slot %d is part of migration %d and of migration %d", shared[0].From, other.ID, m.ID)
			}
		}
	}
}

// IsHexID reports whether s consists of 40 lowercase hexadecimal digits.
func IsHexID(s string) bool {
	if len(s) != 40 {
		return false
	}
	for _, c := range []byte(s) {
		if (c < '0' || c > '9') && (c < 'a' || c > 'f') {
			return false
		}
	}
	return true
}

// isPrintable reports whether s is printable ASCII of at most MaxText bytes.
func isPrintable(s string) bool {
	for _, c := range []byte(s) {
		if c < ' ' || c > '~' {
			return false
		}
	}
	return len(s) <= MaxText
}

// IsAddress reports whether s has the form host:port. Port 0 is allowed, for a node that does not listen.
func IsAddress(s string) bool {
	host, port, err := net.SplitHostPort(s)
	if err != nil || host == "" || !isPrintable(s) {
		return false
	}
	_, err = strconv.ParseUint(port, 10, 16)
	return err == nil
}
