package metadata

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// Slots is the number of hash slots.
const Slots = 16384

// Limits on the contents of a Cluster.
const (
	MaxBytes      = command.MaxMeta // bytes
	MaxNodes      = 256
	MaxShards     = 1024
	MaxMoves      = 8192
	MaxMigrations = 256
	MaxReplicas   = 7   // per shard
	MaxText       = 255 // bytes of a name or an address
)

// MetaGroup is the group ID of the meta group. Shard IDs start at 1.
const MetaGroup = 0

// MaxMetaVoters is the maximum number of voters in the meta group. All other nodes are learners.
const MaxMetaVoters = 5

// NodeID identifies a node for the lifetime of its data directory. It consists of 40 random lowercase hexadecimal
// digits.
type NodeID string

// Cluster is the cluster metadata. It is treated as an immutable value: changes are made to a Clone.
type Cluster struct {
	ClusterID string `json:"cluster_id"` // 40 hexadecimal digits
	// Version is incremented whenever changes are stored. Updates compare-and-set on it.
	Version uint64 `json:"version"`
	// Epoch grows with each change that is visible to clients: to the slot map, the nodes or the leaders.
	Epoch uint64 `json:"epoch"`
	// Seed is the hash seed of all engines of the cluster.
	Seed uint64 `json:"seed,string"`
	// ReplicationFactor is the number of replicas per shard, if there are enough nodes.
	ReplicationFactor int `json:"replication_factor"`
	// ReadReplicas is the number of additional non-voting replicas per shard. Writes do not wait for them.
	ReadReplicas int `json:"read_replicas,omitempty"`
	// BoundedVoters caps each shard's voters by ReplicationFactor, regardless of how many replicas it has. It is set
	// permanently once ReadReplicas has been positive.
	BoundedVoters bool `json:"bounded_voters,omitempty"`
	// NextID is the ID of the next move or migration, or the next fence.
	NextID uint64 `json:"next_id"`
	// LastShard is the highest shard ID ever assigned. IDs are not reused.
	LastShard uint32 `json:"last_shard"`
	// Voters are the desired voters of the meta group, an odd number. All other nodes are learners.
	Voters     []NodeID    `json:"voters"`
	Nodes      []Node      `json:"nodes"`
	Shards     []Shard     `json:"shards"`
	Moves      []Move      `json:"moves,omitempty"`
	Migrations []Migration `json:"migrations,omitempty"`
	// Placements has the slot maps that differ from that of database 0 (placement.go). It is never modified in place.
	Placements []Placement `json:"placements,omitempty"`
	// SplitTransactions has the databases in which simple transactions across slots are split while they are spread.
	SplitTransactions DatabaseSet `json:"split_transactions,omitzero"`
	// SplitAllTransactions has those of them that split all divisible transactions.
	SplitAllTransactions DatabaseSet `json:"split_all_transactions,omitzero"`
	// Reshard is nil unless a reshard is in progress. It is never modified in place.
	Reshard *Reshard `json:"reshard,omitempty"`
	// BalanceBytes makes the planner balance the sizes of the replicas instead of their numbers. The first new node, Rebalance
	// or reshard after all nodes support it sets it permanently, so that an upgrade alone moves no data.
	BalanceBytes bool `json:"balance_bytes,omitempty"`
	// AutoBalance is nil unless automatic balancing has placed the replicas. It is never modified in place.
	AutoBalance *AutoBalance `json:"auto_balance,omitempty"`
	// PinnedSlots has the slots that an operator has migrated since the last Rebalance or reshard. Automatic balancing leaves them
	// in place. It is never modified in place.
	PinnedSlots []Range `json:"pinned_slots,omitempty"`
	// Together has the groups of databases that automatic balancing does not separate (together.go). Merging lists the shards that
	// are being merged into others (plan/merge.go). Both are never modified in place.
	Together []DatabaseSet `json:"together,omitempty"`
	Merging  []uint32      `json:"merging,omitempty"`
	// Databases has the databases with a limit or a policy, sorted by number. It is never modified in place.
	Databases []DatabaseConfig `json:"databases,omitempty"`
	// DatabaseRevisions is sorted by database. DirectiveDigests identifies the db-config directives that each node offered
	// last, by database. Neither is modified in place.
	DatabaseRevisions []DatabaseRevision        `json:"database_revisions,omitempty"`
	DirectiveDigests  map[NodeID]map[int]uint32 `json:"directive_digests,omitempty"`
	// Users is nil until users are defined. It is never modified in place.
	Users *Users `json:"users,omitempty"`
	// Source is the ID of the cluster that this one follows as a standby, or "".
	Source string `json:"source,omitempty"`
	// RestorePoint is the restore point of Source that the shards of a standby advance to. It is never modified in place.
	RestorePoint *StandbyRestorePoint `json:"mark,omitempty"`
	// Promoted is nil unless this cluster is a promoted standby. It is never modified in place.
	Promoted *Promotion `json:"promoted,omitempty"`
	// FinalizedOn is the CPU architecture on which the cluster ran until it reached feature level 9, or "" below that level.
	FinalizedOn string `json:"finalized_on,omitempty"`
	// TokenLead is by how many milliseconds the fencing tokens of a shard that is being recovered must be ahead of the date.
	TokenLead int64 `json:"token_lead,omitempty"`
	// Origin is nil unless the cluster was restored or recovered by 0.14.0 or later. It is never modified in place.
	Origin *Origin `json:"origin,omitempty"`
	// Definitions is sorted by database. It is never modified in place.
	Definitions []Definitions `json:"definitions,omitempty"`
	// Settings has the values of the directives that all nodes share, with "" for a directive's default. Each node keeps its own
	// value of an absent directive. It is never modified in place.
	Settings map[string]string `json:"settings,omitempty"`
	// FileHistory is empty below FileHistoryLevel.
	FileHistory FileHistory `json:"file_history,omitempty"`
}

// NodeState determines whether a node should hold replicas.
type NodeState string

// The states of a node.
const (
	NodeUp       NodeState = "up"
	NodeDraining NodeState = "draining" // an operator has asked for its replicas to be moved away
	NodeGone     NodeState = "gone"     // unresponsive for too long, so its replicas are replaced
)

// Node is a member of the cluster.
type Node struct {
	ID     NodeID `json:"id"`
	Client string `json:"client"`           // host:port for clients
	Secure string `json:"secure,omitempty"` // host:port for TLS clients, if the node has both kinds of port
	Peer   string `json:"peer"`             // host:port for nodes
	Admin  string `json:"admin,omitempty"`  // host:port of the admin API, if it has one
	Zone   string `json:"zone,omitempty"`
	// External replaces parts of Client and Secure for cluster clients.
	External ExternalAddress `json:"external,omitzero"`
	// ReadsOnly is set for a node that is meant for read replicas. It votes in a shard only while there are too few
	// other nodes.
	ReadsOnly bool `json:"reads_only,omitempty"`
	// Release is the node's version. FeatureLevel is the highest level that it lets the cluster use (upgrade.go).
	Release      string    `json:"release,omitempty"`
	FeatureLevel int       `json:"feature_level"`
	State        NodeState `json:"state"`
	// Generation counts the node's restarts at feature level 9 or later. Its data directory has the same number, unless it is an
	// outdated copy.
	Generation int64 `json:"generation,omitempty"`
	// Directives has the values that must be the same on all nodes, as in "cluster-enabled=no databases=16" (directives.go). It is
	// empty below feature level 13.
	Directives string `json:"directives,omitempty"`
}

// Range is the slots from From to To, inclusive.
type Range = keyspace.SlotRange

// Shard is a Raft group that owns slots.
type Shard struct {
	ID    uint32  `json:"id"`
	Slots []Range `json:"slots"` // of database 0; sorted and not adjacent
	// Replicas are the nodes that should hold the shard. The first is the preferred leader, and the first
	// Cluster.VotersIn of them vote.
	Replicas []NodeID `json:"replicas"`
	// Founder is the only node that may bootstrap the shard's Raft group, as its sole member. Born is set once it has.
	Founder NodeID `json:"founder"`
	Born    bool   `json:"born"`
	// Pinned is set if an operator placed the replicas. The planner then replaces only those on draining or gone nodes.
	Pinned bool `json:"pinned,omitempty"`
	// Leader and Term describe the last known leader, as a hint for clients. Leader is "" if there has been none.
	Leader NodeID `json:"leader,omitempty"`
	Term   uint64 `json:"term,omitempty"`
	// Fence identifies the shard's latest recovery, and is 0 before the first. It only grows. A replica with a lower one
	// belongs to a Raft group that has been replaced.
	Fence uint64 `json:"fence,omitempty"`
	// Recovery is nil unless Founder is still preparing that group. The shard is then not Born.
	Recovery *Recovery `json:"recovery,omitempty"`
	// OmitsKeys is set if backups omit the shard's keys (no_backup.go). It never changes once the shard has slots.
	OmitsKeys bool `json:"omits_keys,omitempty"`
}

// Move records a change of a shard's replicas that is in progress. Shard.Replicas already shows the outcome. The move
// ends once the shard's Raft configuration matches.
type Move struct {
	ID    uint64 `json:"id"`
	Shard uint32 `json:"shard"`
	From  NodeID `json:"from,omitempty"` // "" if a replica is only added
	To    NodeID `json:"to,omitempty"`   // "" if a replica is only removed
	// Asked is set if an operator requested the move, rather than the planner.
	Asked bool `json:"asked,omitempty"`
	// Canceled is set if the move is being reversed. From and To have then been swapped.
	Canceled bool `json:"canceled,omitempty"`
	Paused   bool `json:"paused,omitempty"`
	// Begun is the start time in Unix milliseconds.
	Begun int64 `json:"begun,omitempty"`
}

// MigrationState is the phase of a migration.
type MigrationState string

// The states of a migration, in order. Its record is deleted once the obsolete copy of the slots has been dropped.
const (
	MigrationCopying  MigrationState = "copying"  // the source owns the slots
	MigrationOwned    MigrationState = "owned"    // the target gets the slots; the slot map is not updated yet
	MigrationFlipped  MigrationState = "flipped"  // the slot map is updated; the source has yet to drop its copy
	MigrationCanceled MigrationState = "canceled" // the source keeps them; the target has yet to drop its copy
)

// Migration records a transfer of slots between two shards that is in progress.
type Migration struct {
	ID    uint64         `json:"id"`
	From  uint32         `json:"from"`
	To    uint32         `json:"to"`
	Slots []Range        `json:"slots"`
	State MigrationState `json:"state"`
	// Attempt is incremented whenever a leader of the source starts to drive the migration, to fence off deposed
	// leaders.
	Attempt uint64 `json:"attempt"`
	Paused  bool   `json:"paused,omitempty"`
	Begun   int64  `json:"begun,omitempty"` // Unix milliseconds
	// Databases is empty if the slots of all databases migrate.
	Databases DatabaseSet `json:"databases,omitzero"`
}

// VotersOf returns how many of r replicas vote: the largest odd number not above r, or 0. An even number adds no fault
// tolerance; of two voters, neither may fail.
func VotersOf(r int) int { return max(r-1+r%2, 0) }

// VotersIn returns how many of a shard's replicas vote. They are the first ones in s.Replicas.
func (d *Cluster) VotersIn(s *Shard) int {
	if d.BoundedVoters {
		return VotersOf(min(len(s.Replicas), d.ReplicationFactor))
	}
	return VotersOf(len(s.Replicas))
}

// TotalReplicas returns the desired number of replicas per shard, including read replicas.
func (d *Cluster) TotalReplicas() int { return d.ReplicationFactor + d.ReadReplicas }

// ErrInvalid is wrapped by all errors about malformed or invalid encoded metadata.
var ErrInvalid = errors.New("malformed cluster metadata")

// Encode returns the metadata as JSON. It fails if the result exceeds MaxBytes.
func (d *Cluster) Encode() ([]byte, error) {
	b, err := json.Marshal(d)
	if err != nil {
		return nil, fmt.Errorf("encode the cluster metadata: %w", err)
	}
	if err := checkEncodedLength(len(b)); err != nil {
		return nil, err
	}
	return b, nil
}

func checkEncodedLength(length int) error {
	if length > MaxBytes {
		return fmt.Errorf("the cluster metadata would have %d bytes, more than %d", length, MaxBytes)
	}
	return nil
}

// Decode strictly decodes and validates the metadata.
func Decode(b []byte) (Cluster, error) {
	if len(b) > MaxBytes {
		return Cluster{}, fmt.Errorf("%w: %d bytes, more than %d", ErrInvalid, len(b), MaxBytes)
	}
	var d Cluster
	if err := DecodeStrictly(b, &d); err != nil {
		return Cluster{}, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	if err := d.Validate(); err != nil {
		return Cluster{}, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	return d, nil
}

// DecodeStrictly decodes one JSON value into v. It rejects unknown fields and trailing data.
func DecodeStrictly(b []byte, v any) error {
	r := json.NewDecoder(bytes.NewReader(b))
	r.DisallowUnknownFields()
	if err := r.Decode(v); err != nil {
		return err
	}
	if r.More() {
		return errors.New("unexpected data after the JSON value")
	}
	return nil
}

// Clone returns a copy that can be modified. Placements, Reshard, Databases, Users, RestorePoint and Promoted remain shared.
func (d Cluster) Clone() Cluster {
	d.Voters = slices.Clone(d.Voters)
	d.Nodes = slices.Clone(d.Nodes)
	d.Shards = slices.Clone(d.Shards)
	for i := range d.Shards {
		d.Shards[i].Slots = slices.Clone(d.Shards[i].Slots)
		d.Shards[i].Replicas = slices.Clone(d.Shards[i].Replicas)
	}
	d.Moves = slices.Clone(d.Moves)
	d.Migrations = slices.Clone(d.Migrations)
	for i := range d.Migrations {
		d.Migrations[i].Slots = slices.Clone(d.Migrations[i].Slots)
	}
	return d
}

// Node returns the node with the given ID, or nil.
func (d *Cluster) Node(id NodeID) *Node {
	return Find(d.Nodes, func(n *Node) bool { return n.ID == id })
}

// Shard returns the shard with the given ID, or nil.
func (d *Cluster) Shard(id uint32) *Shard {
	return Find(d.Shards, func(s *Shard) bool { return s.ID == id })
}

// Move returns the move with the given ID, or nil.
func (d *Cluster) Move(id uint64) *Move {
	return Find(d.Moves, func(m *Move) bool { return m.ID == id })
}

// Migration returns the migration with the given ID, or nil.
func (d *Cluster) Migration(id uint64) *Migration {
	return Find(d.Migrations, func(m *Migration) bool { return m.ID == id })
}

// Find returns a pointer to the first element that satisfies is, or nil.
func Find[T any](list []T, is func(*T) bool) *T {
	for i := range list {
		if is(&list[i]) {
			return &list[i]
		}
	}
	return nil
}

// ShardPaused reports whether a move of the shard is paused, which freezes its Raft configuration.
func (d *Cluster) ShardPaused(shard uint32) bool {
	return slices.ContainsFunc(d.Moves, func(m Move) bool { return m.Shard == shard && m.Paused })
}

// MayDrop reports whether a node may delete its replica of a shard: the node is not among the desired replicas, and no
// move of the shard is in progress. A move ends only after the new Raft configuration is committed, and until then the
// group may depend on the replica. During a recovery, any replica may still become its source.
func (d *Cluster) MayDrop(shard uint32, node NodeID) bool {
	if shard == MetaGroup {
		return false
	}
	s := d.Shard(shard)
	return s == nil || !slices.Contains(s.Replicas, node) && d.ActiveMove(shard) == nil && s.Recovery == nil
}

// Desired returns the desired voters and learners of a group, with the preferred leader first. Both are empty for an
// unknown group.
func (d *Cluster) Desired(group uint32) (voters, learners []NodeID) {
	if group == MetaGroup {
		for _, n := range d.Nodes {
			if !slices.Contains(d.Voters, n.ID) {
				learners = append(learners, n.ID)
			}
		}
		return slices.Clone(d.Voters), learners
	}
	s := d.Shard(group)
	if s == nil {
		return nil, nil
	}
	n := d.VotersIn(s)
	return slices.Clone(s.Replicas[:n]), slices.Clone(s.Replicas[n:])
}
