package control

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

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/raftfsm"
)

// The paths that several routes or rules share. routes.go has the others.
const (
	pathPing      = "/v1/ping"
	pathJoin      = "/v1/join"
	pathIntroduce = "/v1/introduce"
	pathLog       = "/v1/log/" // followed by a shard ID
)

// RequestTimeout limits the time that a node spends serving a request.
const RequestTimeout = 30 * time.Second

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
func StatusOf(group uint32, r Replica) status.ReplicaStatus {
	s := r.Stats()
	out := status.ReplicaStatus{
		Group:     group,
		State:     s.State,
		Term:      s.Term,
		Leader:    metadata.NodeID(s.LeaderID),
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
		Members:       []status.MemberInfo{},
	}
	if c := s.Copy; c.TotalKeys > 0 {
		out.Copy = status.NewEstimate(float64(c.Keys)/float64(c.TotalKeys), c.Elapsed)
	}
	for _, id := range s.Stuck {
		out.Stuck = append(out.Stuck, metadata.NodeID(id))
	}
	for _, id := range s.Lagging {
		out.Lagging = append(out.Lagging, metadata.NodeID(id))
	}
	servers, _ := r.Configuration()
	if s.LeaderID == "" && len(s.Servers) > 0 { // elections use the logged configuration, and a restart forgets that it is committed
		servers = s.Servers
	}
	for _, m := range servers {
		out.Members = append(out.Members, status.MemberInfo{Node: metadata.NodeID(m.ID), Votes: m.Suffrage == raft.Voter})
	}
	return out
}

// Options holds the dependencies of the control API. All functions and interfaces are required.
type Options struct {
	Self metadata.NodeID
	// Incarnation is Pong.Incarnation.
	Incarnation string
	// ClientAddress is Pong.Client.
	ClientAddress string
	// Introduce answers a member that is looking for the others.
	Introduce func(context.Context, Presence) Introduction
	// AdmitCaller reports whether a request is not from a copy of a member. It may ping other nodes only if verify is true.
	AdmitCaller func(ctx context.Context, verify bool) bool
	// CheckJoiner returns ErrJoinerUnreachable if a node that is new to the cluster does not answer at its address.
	CheckJoiner func(context.Context, metadata.Node) error
	// Directives returns this node's values of the directives that all nodes should share.
	Directives func() []metadata.Directive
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
	Drives func() map[uint64]status.Drive
	// Silent returns the unresponsive nodes, if this node leads the meta group.
	Silent func() (list []metadata.NodeID, leads bool)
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
	// TakeSettings serves SettingsRoute.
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
	Health func(group uint32) plan.Health
	// Probed is called for each probe that another node sends.
	Probed func(from metadata.NodeID)
	// Progressed is called if that probe reports the node's progress.
	Progressed func(from metadata.NodeID, p Progress)
	// Reach probes nodes, and returns those that have answered; see Client.Reach.
	Reach func(ctx context.Context, peers []metadata.NodeID, mutual bool) []metadata.NodeID
	// Archive starts the upload of the log of a shard that this node leads, and waits briefly for it.
	Archive func(ctx context.Context, shard uint32) (ArchiveProgress, error)
	// UpgradeWindow returns Pong.Upgrade.
	UpgradeWindow func() status.UpgradeWindow
}

// Server implements the control API, which nodes use to manage the cluster. It runs HTTP over mutually authenticated
// connections, and can be served before the node has joined a cluster.
type Server struct {
	Options
	largeRequests chan struct{} // semaphore that admits one large request at a time
}

// NewServer returns the control API of a node.
func NewServer(o Options) *Server { return &Server{o, make(chan struct{}, 1)} }

// Handler returns the HTTP handler of all routes.
func (s *Server) Handler() http.Handler { return s.refuseCopies(s.newMux()) }

func (s *Server) newMux() *http.ServeMux {
	mux := http.NewServeMux()
	handle := func(pattern string, answer func(*Server, *http.Request) (any, error)) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			ctx, cancel := context.WithTimeout(r.Context(), RequestTimeout+transferTime(min(r.ContentLength, MaxLogRequest)))
			defer cancel()
			out, err := answer(s, r.WithContext(ctx))
			respond(w, out, err)
		})
	}
	for _, route := range jsonRoutes {
		handle(route.pattern(), route.answer)
	}
	// The remaining requests are not JSON.
	handle("GET "+pathHealth, (*Server).handleHealth)
	handle("POST "+pathLog+"{shard}", (*Server).handlePropose)
	handle("DELETE "+PathLogLeases+"{name}", (*Server).handleEndLogLease)
	mux.HandleFunc("GET "+pathSnapshot+"{shard}", s.snapshotHandler(func(*http.Request) *HotQuery { return nil }))
	mux.HandleFunc("GET "+pathHot+"{shard}", s.snapshotHandler(parseHotQuery))
	mux.HandleFunc("GET "+pathLog+"{shard}", streamHandler(func(r *http.Request, shard uint32) (Snapshot, error) {
		from, to, err := parseLogRange(r.URL.Query())
		if err != nil {
			return nil, err
		}
		return openLog(r.Context(), s.Replicas, shard, from, to)
	}))
	return mux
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

// readBody reads a request's body, up to MaxBytes bytes.
func readBody(r *http.Request) ([]byte, error) {
	b, err := io.ReadAll(http.MaxBytesReader(nil, r.Body, metadata.MaxBytes))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errInvalid, err)
	}
	return b, nil
}

// meta returns the node's Meta, or an error if the node is not a member yet.
func (s *Server) meta() (*Meta, error) {
	if m := s.Meta(); m != nil {
		return m, nil
	}
	return nil, errors.New("this node is not a member of a cluster yet")
}

// handlePing merges the caller's shared settings, if it sent any, and returns a Pong.
func (s *Server) handlePing(_ context.Context, settings []Setting) (Pong, error) {
	p := Pong{Node: s.Self, Incarnation: s.Incarnation, Client: s.ClientAddress, Settings: s.Hear(settings)}
	if m := s.Meta(); m != nil && m.View() != nil {
		d := m.View().Metadata
		p.ClusterID = d.ClusterID
		p.HasDefaultUser = d.Users != nil && slices.ContainsFunc(d.Users.List, func(u metadata.User) bool {
			return bytes.HasPrefix(u.Line, []byte("default "))
		})
	}
	p.Upgrade = s.UpgradeWindow()
	p.Silent, p.Leads = s.Silent()
	if p.Leads {
		p.Backups = s.Backups.Status()
	}
	return p, nil
}

func (s *Server) handleStatus(context.Context, None) (status.NodeStatus, error) {
	return s.Status(), nil
}

// Status returns this node's report on itself.
func (s *Server) Status() status.NodeStatus {
	own := status.NodeStatus{
		Node:     s.Self,
		Replicas: []status.ReplicaStatus{},
		OneShard: s.OneShard,
		Machine:  s.Machine,
	}
	if m := s.Meta(); m != nil && m.View() != nil {
		own.Version = m.View().Metadata.Version
	}
	for group, r := range s.Replicas() {
		one := StatusOf(group, r)
		isMetaLearner := group == metadata.MetaGroup && !slices.Contains(one.Members, status.MemberInfo{Node: s.Self, Votes: true})
		if isMetaLearner && one.Leader != "" && len(one.Members) > metadata.MaxReplicas {
			one.Members = []status.MemberInfo{} // the list names every node, and the voters report it anyway
		}
		own.Replicas = append(own.Replicas, one)
	}
	own.Drives = s.Drives()
	own.Logs = s.Backups.Logs()
	own.Standby = s.Standby.Shards()
	own.Clock = new(s.Clocks.Status())
	own.Scrub = new(s.Scrubber.Status())
	own.Directives = s.Directives()
	own.Recoveries = s.Recoveries.Troubles()
	return own
}

// OpDone is the result of an Op: the first metadata version that reflects it, and the most recently assigned ID of a
// move or migration.
type OpDone struct {
	Version uint64 `json:"version"`
	LastID  uint64 `json:"last_id"`
}

// handleOp applies an Op if this node leads the meta group. It never forwards the request, which could create a loop.
func (s *Server) handleOp(ctx context.Context, encoded json.RawMessage) (OpDone, error) {
	m, err := s.meta()
	if err != nil {
		return OpDone{}, err
	}
	o, err := metadata.DecodeOp(encoded)
	if err != nil {
		return OpDone{}, fmt.Errorf("%w: %w", errInvalid, err)
	}
	return m.Apply(ctx, o)
}

// handleJoin admits a node, through the meta group's leader.
func (s *Server) handleJoin(ctx context.Context, j metadata.Join) (Joined, error) {
	m, err := s.meta()
	if err != nil {
		return Joined{}, err
	}
	if v := m.View(); v != nil { // this needs no leader
		if err := v.Metadata.CheckGeneration(j.Node); err != nil {
			return Joined{}, err
		}
	}
	if j.ClusterID == "" {
		if err := s.CheckJoiner(ctx, j.Node); err != nil {
			return Joined{}, err
		}
	}
	v, err := m.Do(ctx, &j)
	if err != nil {
		return Joined{}, err
	}
	return Joined{*v.Metadata}, nil
}

type transferRequest struct {
	Group uint32          `json:"group"`
	To    metadata.NodeID `json:"to"` // "" for the most up-to-date voter
}

// handleTransfer transfers the leadership of a group that this node leads.
func (s *Server) handleTransfer(_ context.Context, t transferRequest) (None, error) {
	group := s.Replicas()[t.Group]
	if group == nil || !group.CanRead() {
		return None{}, raftfsm.ErrNotLeader
	}
	if t.To == "" {
		return None{}, group.TransferToFurthest()
	}
	servers, _ := group.Configuration()
	for _, member := range servers {
		if member.ID == raft.ServerID(t.To) && member.Suffrage == raft.Voter {
			return None{}, group.TransferLeadership(member.ID, member.Address)
		}
	}
	return None{}, metadata.Refuse("node %.40s does not vote in group %d", t.To, t.Group)
}

func (s *Server) handleSettings(ctx context.Context, passwords [][]byte) (None, error) {
	return None{}, s.TakeSettings(ctx, passwords)
}

const (
	SurveyTimeout = 2 * time.Second  // how long a survey waits for other nodes
	ChangeTimeout = 15 * time.Second // how long a request waits for its change to be committed
)
