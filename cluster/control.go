package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/raftfsm/condition"
)

// Paths of the control API, which nodes use to manage the cluster. It runs HTTP over mutually authenticated
// connections.
const (
	pathPing     = "/v1/ping"
	pathStatus   = "/v1/status"
	pathOp       = "/v1/op"
	pathJoin     = "/v1/join"
	pathTransfer = "/v1/transfer"
	pathLog      = "/v1/log/" // followed by a shard ID
)

// requestTimeout limits the time that a node spends serving a request.
const requestTimeout = 30 * time.Second

// ReplicaStatus is a node's report on one of its replicas.
type ReplicaStatus struct {
	Group     uint32       `json:"group"`
	State     string       `json:"state"`
	Term      uint64       `json:"term"`
	Leader    NodeID       `json:"leader,omitempty"` // as known to this replica
	Serves    bool         `json:"serves"`           // the replica leads, and has applied all entries of earlier terms
	LastIndex uint64       `json:"last_index"`
	Committed uint64       `json:"committed"`
	Applied   uint64       `json:"applied"`
	Durable   uint64       `json:"durable"`
	LogBytes  int64        `json:"log_bytes"`
	Behind    bool         `json:"behind,omitempty"`   // the replica has not yet applied recently committed entries
	Doubtful  bool         `json:"doubtful,omitempty"` // it may have lost entries, so its vote counts only if all agree
	Members   []MemberInfo `json:"members"`
	Condition string       `json:"condition,omitempty"` // a condition.Set
	Stuck     []NodeID     `json:"stuck,omitempty"`     // followers that acknowledge no entries, if the replica leads
	OneDisk   bool         `json:"one_disk,omitempty"`  // see GroupReport.OneDisk

	Damage        string `json:"damage,omitempty"`         // the error by which damage was found, until it is repaired
	RepairFailure string `json:"repair_failure,omitempty"` // why the latest attempt to repair it failed
	Repairs       int64  `json:"repairs,omitempty"`

	Copy *Estimate `json:"copy,omitempty"` // of the snapshot or the repaired store that it is receiving
}

// condition returns the condition that the replica has reported.
func (s *ReplicaStatus) condition() condition.Set {
	return condition.Parse(s.Condition) | condition.Behind.When(s.Behind) | condition.Suspect.When(s.Doubtful) | condition.Repairing.When(s.Damage != "")
}

// MemberInfo is one member of a group's Raft configuration.
type MemberInfo struct {
	Node  NodeID `json:"node"`
	Votes bool   `json:"votes"`
}

// NodeStatus is a node's report on itself.
type NodeStatus struct {
	Node     NodeID           `json:"node"`
	Version  uint64           `json:"version"` // of the node's copy of the metadata
	Replicas []ReplicaStatus  `json:"replicas"`
	Drives   map[uint64]Drive `json:"drives,omitempty"`    // migrations out of the shards that it leads, by ID
	Logs     []ArchivedLog    `json:"logs,omitempty"`      // archiving status of the shards that it leads
	Standby  []StandbyShard   `json:"standby,omitempty"`   // standby status of the shards that it leads
	OneShard bool             `json:"one_shard,omitempty"` // the node has cluster-enabled no
	Machine  string           `json:"machine,omitempty"`
	Scrub    *ScrubStatus     `json:"scrub,omitempty"`
	Clock    *ClockStatus     `json:"clock,omitempty"`

	Directives []Directive       `json:"directives,omitempty"`
	Recoveries map[uint32]string `json:"recoveries,omitempty"` // see Recoveries.Troubles
}

// Drive is the status of a migration on the node that leads its source.
type Drive struct {
	// a driver is running
	Driven  bool   `json:"driven,omitempty"`
	Sent    int64  `json:"sent,omitempty"`    // bytes of records sent in this attempt
	Trouble string `json:"trouble,omitempty"` // why the driver is waiting, or why the last attempt failed
}

// Replica is this node's replica of a Raft group. raftfsm.Group implements it.
type Replica interface {
	Stats() raftfsm.Stats
	CanRead() bool
	Configuration() (servers []raft.Server, index uint64)
	AddNonvoter(id raft.ServerID, address raft.ServerAddress, index uint64) error
	AddVoter(id raft.ServerID, address raft.ServerAddress, index uint64) error
	DemoteVoter(id raft.ServerID, index uint64) error
	RemoveServer(id raft.ServerID, index uint64) error
	TransferLeadership(id raft.ServerID, address raft.ServerAddress) error
	TransferToFurthest() error
	ReadSettled(index uint64, bytes int, rest func()) (before uint64, entries []raft.Log, err error)
	RenewLogLease(name string, index uint64)
	EndLogLease(name string)
}

// Replicas returns the replicas that are open on this node, including the meta group's, by group ID.
type Replicas func() map[uint32]Replica

// StatusOf returns the status of a replica.
func StatusOf(group uint32, r Replica) ReplicaStatus {
	s := r.Stats()
	out := ReplicaStatus{
		Group:     group,
		State:     s.State,
		Term:      s.Term,
		Leader:    NodeID(s.LeaderID),
		Serves:    r.CanRead(),
		LastIndex: s.LastIndex,
		Committed: s.Committed,
		Applied:   s.Applied,
		Durable:   s.Durable,
		LogBytes:  s.LogBytes,
		Behind:    s.Behind,
		Doubtful:  s.Doubtful,
		Condition: s.Condition.String(),
		OneDisk:   s.OneDisk,

		Damage:        s.Damage.Cause,
		RepairFailure: s.Damage.Failure,
		Repairs:       s.Damage.Repairs,
		Members:       []MemberInfo{},
	}
	if c := s.Copy; c.TotalKeys > 0 {
		out.Copy = NewEstimate(float64(c.Keys)/float64(c.TotalKeys), c.Elapsed)
	}
	for _, id := range s.Stuck {
		out.Stuck = append(out.Stuck, NodeID(id))
	}
	servers, _ := r.Configuration()
	if s.LeaderID == "" && len(s.Servers) > 0 { // elections use the logged configuration, and a restart forgets that it is committed
		servers = s.Servers
	}
	for _, m := range servers {
		out.Members = append(out.Members, MemberInfo{NodeID(m.ID), m.Suffrage == raft.Voter})
	}
	return out
}

// ControlOptions holds the dependencies of the control API. Self, Meta and Replicas are required; the other functions
// and interfaces may be nil.
type ControlOptions struct {
	Self NodeID
	// Incarnation is Pong.Incarnation.
	Incarnation string
	// ClientAddress is Pong.Client.
	ClientAddress string
	// Introduce answers a member that is looking for the others.
	Introduce func(context.Context, Presence) Introduction
	// AdmitCaller reports whether a request is not from a copy of a member. It may ping other nodes only if verify is true.
	AdmitCaller func(ctx context.Context, verify bool) bool
	// Directives returns this node's values of the directives that all nodes should share.
	Directives func() []Directive
	// Meta returns the node's Meta, or nil if the node is not a member yet.
	Meta     func() *Meta
	Replicas Replicas
	// Log returns the log of a shard for a migration's commands, or nil if this node does not lead the shard.
	Log func(shard uint32) ShardLog
	// OneShard is true if this node has cluster-enabled no.
	OneShard bool
	// Machine identifies the machine that this node runs on, or is "".
	Machine string
	// MergeEvents records another node's events, and returns those that this node knows.
	MergeEvents func(theirs []Event) []Event
	// Deliveries answers the leader of a shard with unconfirmed pops.
	Deliveries func(DeliveryQuery) (DeliveryReport, error)
	// Drives returns the status of the migrations that this node drives, by ID.
	Drives func() map[uint64]Drive
	// Silent returns the unresponsive nodes, if this node leads the meta group.
	Silent func() (list []NodeID, leads bool)
	// Hear merges another node's shared settings, and returns this node's.
	Hear func(told []Setting) []Setting
	// Snapshots opens snapshots of the shards that this node leads.
	Snapshots Snapshots
	// Backups serves backup requests and reports the backup status.
	Backups Backups
	// Standby reports on the shards of a standby cluster, and accepts promotion holds.
	Standby Standby
	// Meet answers a node that is waiting to bootstrap a cluster.
	Meet func(other Meeting) (Meeting, error)
	// TakeSettings serves Client.TakeSettings.
	TakeSettings func(ctx context.Context, passwords [][]byte) error
	// Markable returns this node's replica of a shard for creating restore points, or nil if it has none.
	Markable func(shard uint32) *Markable
	// SyncLog syncs the node's log, and returns the last entry of a shard that this covers.
	SyncLog func(shard uint32) (SyncedEntry, error)
	// Scrubber starts scrubs, and takes part in comparisons of replicas.
	Scrubber Scrubber
	// Recoveries exchanges fences, and describes the replicas of dead shards.
	Recoveries Recoveries
	// Clocks reports and resets the clocks of the node and its shards.
	Clocks Clocks
	// Usage returns the node's limits and the sizes of its replicas.
	Usage func() Usage
	// Sizes measures the node for the planner.
	Sizes SizesFunc
	// Traffic watches the node's requests for the check before a move or a spread of databases.
	Traffic TrafficFunc
	// Health returns the node's health, with its fitness to lead the given group, or AllGroups.
	Health func(group uint32) Health
	// Probed is called for each probe that another node sends.
	Probed func(from NodeID)
	// Progressed is called if that probe reports the node's progress.
	Progressed func(from NodeID, p Progress)
	// Reach probes nodes, and returns those that have answered; see Client.Reach.
	Reach func(ctx context.Context, peers []NodeID, mutual bool) []NodeID
	// Archive starts the upload of the log of a shard that this node leads, and waits briefly for it.
	Archive func(ctx context.Context, shard uint32) (ArchiveProgress, error)
	// UpgradeWindow returns Pong.Upgrade.
	UpgradeWindow func() UpgradeWindow
}

// Control returns the HTTP handler of the control API. It can be served before the node has joined a cluster.
func Control(o ControlOptions) http.Handler {
	c := control{o, make(chan struct{}, 1)}
	mux := http.NewServeMux()
	for pattern, answer := range map[string]func(*http.Request) (any, error){
		"GET " + pathPing:      c.handlePing,
		"GET " + pathStatus:    c.handleStatus,
		"GET " + pathUsage:     c.handleUsage,
		"GET " + pathHealth:    c.handleHealth,
		"POST " + pathReach:    c.handleReach,
		"POST " + pathSizes:    c.handleSizes,
		"POST " + pathTraffic:  c.handleTraffic,
		"GET " + pathClock:     c.handleClock,
		"POST " + pathClock:    c.handleResetClocks,
		"POST " + pathOp:       c.handleOp,
		"POST " + pathJoin:     c.handleJoin,
		"POST " + pathTransfer: c.handleTransfer,
		"POST " + pathSync:     c.handleSync,
		"POST " + pathMeet:     c.handleMeet,
		"POST " + pathEvents:   c.handleEvents,
		"POST " + pathUsers:    c.handleTakeSettings,
		"POST " + pathBackups:  c.handleBackup,
		"POST " + pathStandby:  c.handleHold,
		"POST " + pathScrub:    c.handleScrub,
		"POST " + pathDigest:   c.handleDigest,
		"POST " + pathFences:   c.handleFences,
		"POST " + pathRemains:  c.handleRemains,
		"POST " + pathArchive:  c.handleArchive,

		"POST " + pathLog + "{shard}": c.handlePropose,
		"POST " + pathDeliveries:      c.handleDeliveries,
		"POST " + pathIntroduce:       c.handleIntroduce,

		"DELETE " + pathLogLeases + "{name}": c.handleEndLogLease,

		"POST " + pathHold:         c.restorePointStepHandler(pathHold),
		"POST " + pathRestorePoint: c.restorePointStepHandler(pathRestorePoint),
		"POST " + pathRelease:      c.restorePointStepHandler(pathRelease),
	} {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			ctx, cancel := context.WithTimeout(r.Context(), requestTimeout+transferTime(min(r.ContentLength, MaxLogRequest)))
			defer cancel()
			out, err := answer(r.WithContext(ctx))
			respond(w, out, err)
		})
	}
	mux.HandleFunc("GET "+pathSnapshot+"{shard}", c.snapshotHandler(func(*http.Request) *HotQuery { return nil }))
	mux.HandleFunc("GET "+pathHot+"{shard}", c.snapshotHandler(parseHotQuery))
	mux.HandleFunc("GET "+pathLog+"{shard}", c.streamHandler(func(r *http.Request, shard uint32) (Snapshot, error) {
		from, to, err := parseLogRange(r.URL.Query())
		if err != nil {
			return nil, err
		}
		return openLog(r.Context(), c.Replicas, shard, from, to)
	}))
	return c.refuseCopies(mux)
}

// control implements the control API.
type control struct {
	ControlOptions
	largeRequests chan struct{} // semaphore that admits one large request at a time
}

// respond writes out, or err if it is not nil, as JSON. Write errors are left for the client to detect.
func respond(w http.ResponseWriter, out any, err error) {
	status := http.StatusOK
	if err != nil {
		out, status = encodeError(err)
	}
	text, err := json.Marshal(out)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_, _ = w.Write(text)
}

// readBody reads a request's body, up to MaxMetadata bytes.
func readBody(r *http.Request) ([]byte, error) {
	b, err := io.ReadAll(http.MaxBytesReader(nil, r.Body, MaxMetadata))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errInvalid, err)
	}
	return b, nil
}

// decodeBody strictly decodes a request's JSON body.
func decodeBody[T any](r *http.Request) (v T, err error) {
	b, err := readBody(r)
	if err != nil {
		return v, err
	}
	if err := strictJSON(b, &v); err != nil {
		return v, fmt.Errorf("%w: %w", errInvalid, err)
	}
	return v, nil
}

// meta returns the node's Meta, or an error if the node is not a member yet.
func (c control) meta() (*Meta, error) {
	if m := c.Meta(); m != nil {
		return m, nil
	}
	return nil, errors.New("this node is not a member of a cluster yet")
}

// handlePing merges the caller's shared settings, if it sent any, and returns a Pong.
func (c control) handlePing(r *http.Request) (any, error) {
	p := Pong{Node: c.Self, Incarnation: c.Incarnation, Client: c.ClientAddress}
	if c.Hear != nil {
		var settings []Setting
		if b, err := readBody(r); err == nil && len(b) > 0 {
			_ = json.Unmarshal(b, &settings) // tolerate fields from a later release
		}
		p.Settings = c.Hear(settings)
	}
	if m := c.Meta(); m != nil && m.View() != nil {
		d := m.View().Metadata
		p.ClusterID = d.ClusterID
		p.HasDefaultUser = d.Users != nil && slices.ContainsFunc(d.Users.List, func(u User) bool {
			return bytes.HasPrefix(u.Line, []byte("default "))
		})
	}
	if c.UpgradeWindow != nil {
		p.Upgrade = c.UpgradeWindow()
	}
	if c.Silent != nil {
		p.Silent, p.Leads = c.Silent()
	}
	if c.Backups != nil && p.Leads {
		p.Backups = c.Backups.Status()
	}
	return p, nil
}

// handleStatus returns this node's NodeStatus.
func (c control) handleStatus(*http.Request) (any, error) {
	s := localStatus(c.Self, c.Meta(), c.Replicas, c.Drives, c.Backups, c.Standby)
	s.Machine, s.Clock = c.Machine, clockStatusOf(c.Clocks)
	s.OneShard, s.Scrub = c.OneShard, scrubStatusOf(c.Scrubber)
	s.Directives = directivesOf(c.Directives)
	s.Recoveries = troublesOf(c.Recoveries)
	return s, nil
}

// localStatus builds this node's status. m, drives, backups and standby may be nil.
func localStatus(self NodeID, m *Meta, replicas Replicas, drives func() map[uint64]Drive, backups Backups, standby Standby) NodeStatus {
	s := NodeStatus{Node: self, Replicas: []ReplicaStatus{}}
	if m != nil && m.View() != nil {
		s.Version = m.View().Metadata.Version
	}
	for group, r := range replicas() {
		one := StatusOf(group, r)
		if group == MetaGroup && one.Leader != "" && !slices.Contains(one.Members, MemberInfo{self, true}) && len(one.Members) > MaxReplicas {
			one.Members = []MemberInfo{} // the list names every node, and the voters report it anyway
		}
		s.Replicas = append(s.Replicas, one)
	}
	if drives != nil {
		s.Drives = drives()
	}
	if backups != nil {
		s.Logs = backups.Logs()
	}
	if standby != nil {
		s.Standby = standby.Shards()
	}
	return s
}

// opDone is the result of an Op: the first metadata version that reflects it, and the most recently assigned ID of a
// move or migration.
type opDone struct {
	Version uint64 `json:"version"`
	LastID  uint64 `json:"last_id"`
}

// handleOp applies an Op if this node leads the meta group. It never forwards the request, which could create a loop.
func (c control) handleOp(r *http.Request) (any, error) {
	m, err := c.meta()
	if err != nil {
		return nil, err
	}
	b, err := readBody(r)
	if err != nil {
		return nil, err
	}
	o, err := DecodeOp(b)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errInvalid, err)
	}
	return m.Apply(r.Context(), o)
}

// handleJoin admits a node, through the meta group's leader.
func (c control) handleJoin(r *http.Request) (any, error) {
	m, err := c.meta()
	if err != nil {
		return nil, err
	}
	j, err := decodeBody[Join](r)
	if err != nil {
		return nil, err
	}
	if v := m.View(); v != nil { // this needs no leader
		if err := v.Metadata.checkGeneration(j.Node); err != nil {
			return nil, err
		}
	}
	v, err := m.Do(r.Context(), &j)
	if err != nil {
		return nil, err
	}
	return Joined{*v.Metadata}, nil
}

type transferRequest struct {
	Group uint32 `json:"group"`
	To    NodeID `json:"to"` // "" for the most up-to-date voter
}

// handleTransfer transfers the leadership of a group that this node leads.
func (c control) handleTransfer(r *http.Request) (any, error) {
	t, err := decodeBody[transferRequest](r)
	if err != nil {
		return nil, err
	}
	group := c.Replicas()[t.Group]
	if group == nil || !group.CanRead() {
		return nil, raftfsm.ErrNotLeader
	}
	if t.To == "" {
		return struct{}{}, group.TransferToFurthest()
	}
	servers, _ := group.Configuration()
	for _, s := range servers {
		if s.ID == raft.ServerID(t.To) && s.Suffrage == raft.Voter {
			return struct{}{}, group.TransferLeadership(s.ID, s.Address)
		}
	}
	return nil, refuse("node %.40s does not vote in group %d", t.To, t.Group)
}
