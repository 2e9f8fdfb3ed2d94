package metadata

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
)

// Op is a requested change of the metadata. It is transmitted as its name and its fields in JSON.
type Op interface {
	// Apply returns the changed metadata without modifying d. If no change is needed, the result equals d. An error
	// wraps ErrRefused and gives the reason.
	Apply(d Cluster) (Cluster, error)
}

// ErrRefused is wrapped by every refusal of an Op. Nothing was changed, and a retry on the same metadata would be
// refused too.
var ErrRefused = errors.New("refused")

// ErrRemoved is wrapped by the refusal of a node that has been removed from the cluster.
var ErrRemoved = errors.New("removed from the cluster")

// refusal is an error that matches ErrRefused, and its kind if it has one. Its text is only the reason.
type refusal struct {
	reason string
	kind   error
}

func (r refusal) Error() string { return r.reason }

func (r refusal) Is(target error) bool {
	return target == ErrRefused || target == r.kind || target == ErrAlreadyRunning && r.kind == ErrOutdatedCopy
}

// ConditionsLevel is the feature level from which the meta group's leader knows CancelReshard.Begun and ConfigureDatabase.Expected.
const ConditionsLevel = 15

// Refuse returns a refusal with a formatted reason.
func Refuse(format string, args ...any) error { return RefuseAs(nil, format, args...) }

// RefuseAs returns a refusal that also matches kind, which is ErrRemoved, ErrAlreadyRunning or ErrOutdatedCopy.
func RefuseAs(kind error, format string, args ...any) error {
	return refusal{fmt.Sprintf(format, args...), kind}
}

// ops maps the wire name of each Op to its constructor.
var ops = map[string]func() Op{
	"look":                   func() Op { return &Look{} },
	"join":                   func() Op { return &Join{} },
	"finalize":               func() Op { return &Finalize{} },
	"drain":                  func() Op { return &Drain{} },
	"drain-nodes":            func() Op { return &DrainNodes{} },
	"undrain":                func() Op { return &Undrain{} },
	"remove":                 func() Op { return &Remove{} },
	"rebalance":              func() Op { return &Rebalance{} },
	"set-replication-factor": func() Op { return &SetReplicationFactor{} },
	"set-read-replicas":      func() Op { return &SetReadReplicas{} },
	"add-shards":             func() Op { return &AddShards{} },
	"remove-shard":           func() Op { return &RemoveShard{} },
	"set-born":               func() Op { return &SetBorn{} },
	"recover-shards":         func() Op { return &RecoverShards{} },
	"end-recovery":           func() Op { return &EndRecovery{} },
	"copy-definitions":       func() Op { return &CopyDefinitions{} },
	"set-leader":             func() Op { return &SetLeader{} },
	"move-replica":           func() Op { return &MoveReplica{} },
	"prefer-leader":          func() Op { return &PreferLeader{} },
	"pause-move":             func() Op { return &PauseMove{} },
	"resume-move":            func() Op { return &ResumeMove{} },
	"cancel-move":            func() Op { return &CancelMove{} },
	"end-move":               func() Op { return &EndMove{} },
	"migrate-slots":          func() Op { return &MigrateSlots{} },
	"pause-migration":        func() Op { return &PauseMigration{} },
	"resume-migration":       func() Op { return &ResumeMigration{} },
	"cancel-migration":       func() Op { return &CancelMigration{} },
	"attempt-migration":      func() Op { return &AttemptMigration{} },
	"own-migration":          func() Op { return &OwnMigration{} },
	"flip-migration":         func() Op { return &FlipMigration{} },
	"end-migration":          func() Op { return &EndMigration{} },
	"start-reshard":          func() Op { return &StartReshard{} },
	"move-databases":         func() Op { return &MoveDatabases{} },
	"spread-databases":       func() Op { return &SpreadDatabases{} },
	"pause-reshard":          func() Op { return &PauseReshard{} },
	"resume-reshard":         func() Op { return &ResumeReshard{} },
	"cancel-reshard":         func() Op { return &CancelReshard{} },
	"set-auto-balance":       func() Op { return &SetAutoBalance{} },
	"add-shards-on":          func() Op { return &AddShardsOn{} },
	"change-users":           func() Op { return &ChangeUsers{} },
	"record-file-edits":      func() Op { return &RecordFileEdits{} },
	"change-settings":        func() Op { return &ChangeSettings{} },
	"configure-database":     func() Op { return &ConfigureDatabase{} },
	"offer-directives":       func() Op { return &OfferDirectives{} },
	"adopt-databases":        func() Op { return &AdoptDatabases{} },
	"follow-databases":       func() Op { return &FollowDatabases{} },
	"promote":                func() Op { return &Promote{} },
	"follow-shards":          func() Op { return &FollowShards{} },
	"follow-users":           func() Op { return &FollowUsers{} },
	"follow-mark":            func() Op { return &FollowRestorePoint{} },
}

// Look is an Op that changes nothing. Applying it yields the metadata with all changes committed so far; see
// Meta.Latest.
type Look struct{}

// Apply implements Op.
func (Look) Apply(d Cluster) (Cluster, error) { return d, nil }

// opNames maps the pointer and value types of each Op to its wire name.
var opNames = func() map[reflect.Type]string {
	names := map[reflect.Type]string{}
	for name, empty := range ops {
		names[reflect.TypeOf(empty())] = name
		names[reflect.TypeOf(empty()).Elem()] = name
	}
	return names
}()

// encodedOp is the wire form of an Op.
type encodedOp struct {
	Op   string          `json:"op"`
	Args json.RawMessage `json:"args"`
}

// EncodeOp returns the wire form of an Op.
func EncodeOp(o Op) ([]byte, error) {
	name, ok := opNames[reflect.TypeOf(o)]
	if !ok {
		return nil, fmt.Errorf("a %T cannot be sent", o)
	}
	args, err := json.Marshal(o)
	if err != nil {
		return nil, fmt.Errorf("encode %s: %w", name, err)
	}
	return json.Marshal(encodedOp{name, args})
}

// DecodeOp strictly decodes the wire form of an Op.
func DecodeOp(b []byte) (Op, error) {
	var e encodedOp
	if err := DecodeStrictly(b, &e); err != nil {
		return nil, fmt.Errorf("malformed operation: %w", err)
	}
	empty, ok := ops[e.Op]
	if !ok {
		return nil, fmt.Errorf("there is no operation %.50q", e.Op)
	}
	o := empty()
	if err := DecodeStrictly(e.Args, o); err != nil {
		return nil, fmt.Errorf("malformed operation %s: %w", e.Op, err)
	}
	return o, nil
}

// ApplyChange applies a change and validates the result. It increments the version, and also the epoch if clients can
// see a difference. changed is false if there is nothing to store.
func ApplyChange(d Cluster, change func(Cluster) (Cluster, error)) (next Cluster, changed bool, err error) {
	next, err = change(d)
	if err != nil {
		return d, false, err
	}
	if reflect.DeepEqual(next, d) {
		return d, false, nil
	}
	next.Version = d.Version + 1
	next.Epoch = d.Epoch
	if !reflect.DeepEqual(clientVisible(&d), clientVisible(&next)) {
		next.Epoch++
	}
	if err := next.validateAfter(d.Users.list()); err != nil {
		return d, false, fmt.Errorf("the change would make the cluster metadata invalid: %w", err)
	}
	return next, true, nil
}

// visibleNode and visibleShard hold the parts of the metadata that clients see.
type (
	visibleNode struct {
		id     NodeID
		client string
		secure string
		gone   bool

		external ExternalAddress
	}
	visibleShard struct {
		id       uint32
		slots    []Range
		replicas []NodeID
		leader   NodeID
	}
)

// clientVisible extracts the parts of the metadata whose change increments the epoch.
func clientVisible(d *Cluster) (v struct {
	nodes      []visibleNode
	shards     []visibleShard
	placements []Placement
}) {
	v.placements = d.Placements
	for _, n := range d.Nodes {
		v.nodes = append(v.nodes, visibleNode{n.ID, n.Client, n.Secure, n.State == NodeGone, n.External})
	}
	for _, s := range d.Shards {
		v.shards = append(v.shards, visibleShard{s.ID, s.Slots, s.Replicas, s.Leader})
	}
	return v
}

// Found returns the metadata of a new cluster with a single node, which bootstraps all shards.
func Found(clusterID string, seed uint64, first Node, shards, replicationFactor int) (Cluster, error) {
	if shards < 1 || shards > MaxShards {
		return Cluster{}, Refuse("invalid number of shards %d: must be from 1 to %d", shards, MaxShards)
	}
	first.State = NodeUp
	d := Cluster{
		ClusterID:         clusterID,
		Version:           1,
		Epoch:             1,
		Seed:              seed,
		ReplicationFactor: replicationFactor,
		NextID:            1,
		LastShard:         uint32(shards),
		Voters:            []NodeID{first.ID},
		Nodes:             []Node{first},
	}
	for i, r := range evenRanges(shards) {
		d.Shards = append(d.Shards, Shard{
			ID:       uint32(i + 1),
			Slots:    []Range{r},
			Replicas: []NodeID{first.ID},
			Founder:  first.ID,
		})
	}
	if err := d.Validate(); err != nil {
		return Cluster{}, Refuse("%v", err)
	}
	return d, nil
}

// Rebalance unpins all shards and slots, so that the planner may place them again, and sets BalanceBytes if all nodes support it.
type Rebalance struct{}

// Apply implements Op.
func (o Rebalance) Apply(d Cluster) (Cluster, error) {
	d = d.Clone()
	for i := range d.Shards {
		d.Shards[i].Pinned = false
	}
	d.BalanceBytes = true
	d.PinnedSlots = nil
	return d.Rebalanced(), nil
}

// SetReplicationFactor sets the desired number of replicas per shard.
type SetReplicationFactor struct {
	Replicas int `json:"replicas"`
}

// Apply implements Op.
func (o SetReplicationFactor) Apply(d Cluster) (Cluster, error) {
	if most := MaxReplicas - d.ReadReplicas; o.Replicas < 1 || o.Replicas > most {
		return d, Refuse("invalid number of replicas %d: must be from 1 to %d", o.Replicas, most)
	}
	d.ReplicationFactor = o.Replicas
	return d, nil
}

// SetReadReplicas sets the desired number of additional non-voting replicas per shard.
type SetReadReplicas struct {
	Replicas int `json:"replicas"`
}

// Apply implements Op.
func (o SetReadReplicas) Apply(d Cluster) (Cluster, error) {
	if most := MaxReplicas - d.ReplicationFactor; o.Replicas < 0 || o.Replicas > most {
		return d, Refuse("invalid number of read replicas %d: must be from 0 to %d, because there are %d other replicas", o.Replicas, most, d.ReplicationFactor)
	}
	d.ReadReplicas, d.BoundedVoters = o.Replicas, d.BoundedVoters || o.Replicas > 0
	return d, nil
}

// MaxShardID is the ID beyond which no more shards are added.
const MaxShardID = 1 << 30

// AddShards adds shards without slots, each with its founder as the only replica. Migrations then move slots to them.
// It is refused on a standby, and during a reshard.
type AddShards struct {
	Count int `json:"count"`
}

// Apply implements Op.
func (o AddShards) Apply(d Cluster) (Cluster, error) {
	if d.Source != "" {
		return d, errStandbyShards
	}
	if err := d.checkNoReshard(); err != nil {
		return d, err
	}
	if o.Count < 1 || o.Count > MaxShards-len(d.Shards) {
		return d, Refuse("cannot add %d shards: there are %d, and the maximum is %d", o.Count, len(d.Shards), MaxShards)
	}
	ring := NewRing(d.UpNodes())
	if ring.Len() == 0 {
		return d, Refuse("there is no node that could bootstrap a shard")
	}
	d = d.Clone()
	if d.LastShard > MaxShardID {
		return d, Refuse("shard IDs are exhausted")
	}
	for range o.Count {
		d.LastShard++
		founder := ring.Place(d.LastShard, 1)
		d.Shards = append(d.Shards, Shard{ID: d.LastShard, Slots: []Range{}, Replicas: founder, Founder: founder[0]})
	}
	return d, nil
}

// RemoveShard removes a shard that owns no slots. It is refused on a standby, during a reshard, and while a migration involves
// the shard. Its moves end with it: those of a new shard that has lost its only voter would never end otherwise.
type RemoveShard struct {
	Shard uint32 `json:"shard"`
}

// Apply implements Op.
func (o RemoveShard) Apply(d Cluster) (Cluster, error) {
	if d.Source != "" {
		return d, errStandbyShards
	}
	s := d.Shard(o.Shard)
	switch {
	case d.Reshard != nil:
		return d, d.checkNoReshard()
	case s == nil:
		return d, Refuse("there is no shard %d", o.Shard)
	case len(s.Slots) > 0:
		return d, Refuse("shard %d owns %d slots: migrate them first", o.Shard, CountSlots(s.Slots))
	case !d.DatabasesOn(s).IsZero():
		return d, Refuse("shard %d holds %s: use larder cluster move-database first", o.Shard, NameDatabases(d.DatabasesOn(s)))
	}
	for _, m := range d.Migrations {
		if m.From == o.Shard || m.To == o.Shard {
			return d, Refuse("migration %d of shard %d is in progress", m.ID, o.Shard)
		}
	}
	d = d.Clone()
	d.DropShard(o.Shard)
	return d, nil
}

// DropShard removes a shard and its moves from a clone.
func (d *Cluster) DropShard(id uint32) {
	for m := d.ActiveMove(id); m != nil; m = d.ActiveMove(id) {
		d.endMove(m.ID)
	}
	d.Shards = slices.DeleteFunc(d.Shards, func(s Shard) bool { return s.ID == id })
}

// SetBorn records that the founder has bootstrapped the shard's Raft group.
type SetBorn struct {
	Shard uint32 `json:"shard"`
	Node  NodeID `json:"node"`
}

// Apply implements Op.
func (o SetBorn) Apply(d Cluster) (Cluster, error) {
	s := d.Shard(o.Shard)
	switch {
	case s == nil:
		return d, Refuse("there is no shard %d", o.Shard)
	case s.Founder != o.Node:
		return d, Refuse("shard %d is bootstrapped by node %s, not by %s", o.Shard, s.Founder, o.Node)
	case s.Recovery != nil:
		return d, Refuse("shard %d is being recovered", o.Shard)
	case s.Born:
		return d, nil
	}
	d = d.Clone()
	d.Shard(o.Shard).Born = true
	return d, nil
}

// SetLeader records the leader of a shard. It ignores terms that are not newer than the recorded one. The new leader
// also becomes the preferred leader if that does not worsen the spread of leaders, because transferring leadership back
// would disturb clients a second time.
type SetLeader struct {
	Shard uint32 `json:"shard"`
	Node  NodeID `json:"node"`
	Term  uint64 `json:"term"`
}

// Apply implements Op.
func (o SetLeader) Apply(d Cluster) (Cluster, error) {
	s := d.Shard(o.Shard)
	switch {
	case s == nil:
		return d, Refuse("there is no shard %d", o.Shard)
	case d.Node(o.Node) == nil:
		return d, Refuse("node %s is not a member", o.Node)
	case o.Term <= s.Term:
		return d, nil
	}
	d = d.Clone()
	s = d.Shard(o.Shard)
	s.Leader, s.Term = o.Node, o.Term
	at := slices.Index(s.Replicas[:d.VotersIn(s)], o.Node)
	if at > 0 && !s.Pinned && d.ActiveMove(s.ID) == nil && d.Node(o.Node).State == NodeUp && d.PreferredLeaderCount(o.Node) < d.PreferredLeaderCount(s.Replicas[0]) {
		s.Replicas[0], s.Replicas[at] = s.Replicas[at], s.Replicas[0]
	}
	return d, nil
}

// PreferredLeaderCount returns the number of shards whose preferred leader is the node.
func (d *Cluster) PreferredLeaderCount(id NodeID) (n int) {
	for i := range d.Shards {
		if d.Shards[i].Replicas[0] == id {
			n++
		}
	}
	return n
}
