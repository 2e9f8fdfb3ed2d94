package cluster

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"reflect"
	"slices"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"github.com/larder-db/larder/raftfsm"
)

// AdminOptions are what the administrators' HTTP API works with.
type AdminOptions struct {
	Source
	Drives   func() map[uint64]Drive // as in ControlOptions
	OneShard bool                    // likewise
	Marks    Marks                   // nil: none are kept
	Backups  Backups                 // likewise
	Standby  Standby                 // likewise
	Access
	Release string
}

const (
	surveyPatience = 2 * time.Second  // how long a survey waits for other nodes
	changePatience = 15 * time.Second // how long a request waits for its change to be decided
)

// EnsureDefaults fills in what was left out.
func (o *AdminOptions) EnsureDefaults() {
	if o.Clock == nil {
		o.Clock = time.Now
	}
}

// Validate reports every fault at once.
func (o *AdminOptions) Validate() error {
	var f faults
	f.check(isHexID(string(o.Self)), "cluster options: Self is no node's ID")
	f.check(o.Meta != nil, "cluster options: no Meta")
	f.check(o.Client != nil, "cluster options: no Client")
	f.check(o.Replicas != nil, "cluster options: no Replicas")
	return errors.Join(f...)
}

// describedRange is a Range as the API's description names it: programs are made from that.
func describedRange() reflect.Type {
	type Range struct {
		From uint16 `json:"from"`
		To   uint16 `json:"to"`
	}
	return reflect.TypeFor[Range]()
}

// Admin is the handler of the administrators' HTTP API. Its description is at /openapi.json.
func Admin(o AdminOptions) (http.Handler, error) {
	o.EnsureDefaults()
	if err := o.Validate(); err != nil {
		return nil, err
	}
	mux := http.NewServeMux()
	config := huma.DefaultConfig("Larder's cluster", o.Release)
	config.DocsPath, config.SchemasPath = "", "" // the page of documentation would load scripts from elsewhere
	config.CreateHooks = nil
	config.Components.Schemas.RegisterTypeAlias(reflect.TypeFor[Range](), describedRange())
	a := admin{o, humago.New(mux, config)}
	a.registerViews()
	a.registerNodes()
	a.registerShards()
	a.registerMoves()
	a.registerMigrations()
	a.registerSnapshots()
	a.registerMarks()
	a.registerBackups()
	a.registerStandby()
	return a.guard(mux), nil
}

type admin struct {
	AdminOptions
	api huma.API
}

// body is an answer.
type body[T any] struct{ Body T }

// Accepted answers a request for a change: the change is decided, and under way if it takes its time.
type Accepted struct {
	Version uint64 `json:"version" doc:"Of the cluster's document that shows the change"`
	ID      uint64 `json:"id,omitempty" doc:"Of the move or the migration"`
}

// register adds an operation.
func register[I, O any](a admin, method, path, id, summary string, do func(context.Context, *I) (*O, error)) {
	huma.Register(a.api, huma.Operation{OperationID: id, Method: method, Path: path, Summary: summary}, do)
}

// begin has an Op applied that begins something.
func (a admin) begin(ctx context.Context, o Op) (*body[Accepted], error) {
	ctx, cancel := context.WithTimeout(ctx, changePatience)
	defer cancel()
	v, id, err := a.Meta.Begin(ctx, o)
	if err != nil {
		return nil, adminError(err)
	}
	return &body[Accepted]{Accepted{v.Document.Version, id}}, nil
}

// adminError is an error with its HTTP status.
func adminError(err error) error {
	_, status := encodeFault(err)
	if errors.Is(err, raftfsm.ErrNotLeader) {
		status = http.StatusServiceUnavailable
	}
	return huma.NewError(status, err.Error())
}

// change answers a request that is one Op.
func (a admin) change(ctx context.Context, o Op) (*body[Accepted], error) {
	done, err := a.begin(ctx, o)
	if err == nil {
		done.Body.ID = 0
	}
	return done, err
}

// documentPatience is how long a call waits for the document at a node that has just started.
const documentPatience = 5 * time.Second

// view is the document here.
func (a admin) view(ctx context.Context) (*View, error) {
	ctx, cancel := context.WithTimeout(ctx, documentPatience)
	defer cancel()
	v, err := a.Meta.Wait(ctx, func(*View) bool { return true })
	if err != nil {
		return nil, adminError(ErrNoDocument)
	}
	return v, nil
}

// node finds a node by what the request calls it.
func (a admin) node(ctx context.Context, text string) (NodeID, error) {
	v, err := a.view(ctx)
	if err != nil {
		return "", err
	}
	id, err := v.Document.FindNode(text)
	if err != nil {
		return "", huma.NewError(http.StatusNotFound, err.Error())
	}
	return id, nil
}

func (a admin) survey(ctx context.Context) (*Report, error) {
	v, err := a.view(ctx)
	if err != nil {
		return nil, err
	}
	local := func() NodeStatus {
		s := localStatus(a.Self, a.Meta, a.Replicas, a.Drives, a.Backups, a.Standby)
		s.OneShard = a.OneShard
		return s
	}
	r := Survey(ctx, v, a.Self, local, a.Client, surveyPatience)
	slices.SortFunc(r.Logs, func(a, b ArchivedLog) int { return cmp.Compare(a.Shard, b.Shard) })
	r.Backups = a.backupStatus(ctx)
	return &r, nil
}

type nothing struct{}

func (a admin) registerViews() {
	register(a, http.MethodGet, "/v1/status", "status", "The whole cluster", func(ctx context.Context, _ *nothing) (*body[Report], error) {
		r, err := a.survey(ctx)
		if err != nil {
			return nil, err
		}
		return &body[Report]{*r}, nil
	})
	register(a, http.MethodPost, "/v1/rebalance", "rebalance", "Spread the replicas of all shards, those placed by hand too",
		func(ctx context.Context, _ *nothing) (*body[Accepted], error) { return a.change(ctx, &Rebalance{}) })
	register(a, http.MethodPut, "/v1/replication-factor", "set-replication-factor", "Set how many replicas shards have",
		a.setReplicas)
	register(a, http.MethodPut, "/v1/read-replicas", "set-read-replicas", "Set how many more replicas shards have that never vote",
		func(ctx context.Context, in *body[SetReadReplicas]) (*body[Accepted], error) {
			return a.change(ctx, &in.Body)
		})
}

// SetReplicas asks for another number of replicas.
type SetReplicas struct {
	Replicas int   `json:"replicas"`
	OneVoter *bool `json:"one_voter,omitempty" doc:"false: refuse two replicas, of which the second has no vote and cannot take the place of the first"`
}

// setReplicas refuses two replicas if the caller asks for that check: only odd numbers of voters bear one more loss
// than the number below. Calls of programs that know nothing of the check are taken as they are.
func (a admin) setReplicas(ctx context.Context, in *body[SetReplicas]) (*body[Accepted], error) {
	if n := in.Body.Replicas; n > 1 && VotersOf(n) == 1 && in.Body.OneVoter != nil && !*in.Body.OneVoter {
		return nil, adminError(refuse("%d replicas have one voter: when its node is lost the shard stops, with no failover, and its last writes may be lost. "+
			"Use 3, or confirm with --one-voter", n))
	}
	return a.change(ctx, &SetReplicationFactor{in.Body.Replicas})
}

// nodePath names a node in the path: by its ID, the beginning of it, or an address.
type nodePath struct {
	Node string `path:"node" doc:"ID, the beginning of one, or an address"`
}

func (a admin) registerNodes() {
	register(a, http.MethodGet, "/v1/nodes", "list-nodes", "The nodes", func(ctx context.Context, _ *nothing) (*body[[]NodeReport], error) {
		r, err := a.survey(ctx)
		if err != nil {
			return nil, err
		}
		return &body[[]NodeReport]{r.Nodes}, nil
	})
	about := func(op func(NodeID) Op) func(context.Context, *nodePath) (*body[Accepted], error) {
		return func(ctx context.Context, in *nodePath) (*body[Accepted], error) {
			id, err := a.node(ctx, in.Node)
			if err != nil {
				return nil, err
			}
			return a.change(ctx, op(id))
		}
	}
	register(a, http.MethodPost, "/v1/nodes/{node}/drain", "drain-node", "Move a node's replicas to others",
		about(func(id NodeID) Op { return &Drain{id} }))
	register(a, http.MethodPost, "/v1/nodes/{node}/undrain", "undrain-node", "Take a drained node into use again",
		about(func(id NodeID) Op { return &Undrain{id} }))
	register(a, http.MethodDelete, "/v1/nodes/{node}", "remove-node", "Remove a node that has no replicas any more",
		about(func(id NodeID) Op { return &Remove{id} }))
}

// severalShards refuses what needs several shards while a node has cluster-enabled no: it could not tell its clients where their keys are,
// and would serve none.
func (a admin) severalShards(ctx context.Context) error {
	r, err := a.survey(ctx)
	if err != nil {
		return err
	}
	var nodes []string
	for _, n := range r.Nodes {
		if n.OneShard {
			nodes = append(nodes, "node "+r.nameOf(n.ID))
		}
	}
	if len(nodes) == 0 {
		return nil
	}
	return adminError(refuse("%s, and would serve no clients beside a second shard. "+
		"Start all nodes with cluster-enabled yes first; programs then need a client for Redis Cluster", verbFor(nodes, "has cluster-enabled no", "have cluster-enabled no")))
}

type shardPath struct {
	Shard uint32 `path:"shard"`
}

type leaderInput struct {
	Shard uint32 `path:"shard"`
	Body  struct {
		Node string `json:"node" doc:"ID, the beginning of one, or an address"`
	}
}

func (a admin) registerShards() {
	register(a, http.MethodGet, "/v1/shards", "list-shards", "The shards", func(ctx context.Context, _ *nothing) (*body[[]GroupReport], error) {
		r, err := a.survey(ctx)
		if err != nil {
			return nil, err
		}
		return &body[[]GroupReport]{r.Groups[1:]}, nil
	})
	register(a, http.MethodPost, "/v1/shards", "add-shards", "Add shards, without slots",
		func(ctx context.Context, in *body[AddShards]) (*body[Accepted], error) {
			if err := a.severalShards(ctx); err != nil {
				return nil, err
			}
			return a.change(ctx, &in.Body)
		})
	register(a, http.MethodDelete, "/v1/shards/{shard}", "remove-shard", "Remove a shard that owns no slots",
		func(ctx context.Context, in *shardPath) (*body[Accepted], error) {
			return a.change(ctx, &RemoveShard{in.Shard})
		})
	register(a, http.MethodPut, "/v1/shards/{shard}/leader", "prefer-leader", "Have a voter lead a shard",
		func(ctx context.Context, in *leaderInput) (*body[Accepted], error) {
			id, err := a.node(ctx, in.Body.Node)
			if err != nil {
				return nil, err
			}
			return a.change(ctx, &PreferLeader{in.Shard, id})
		})
}
