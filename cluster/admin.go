package cluster

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"github.com/larder-db/larder/raftfsm"
)

// AdminOptions holds the dependencies of the admin API.
type AdminOptions struct {
	Source
	// Local is this node's control API.
	Local         *Server
	RestorePoints RestorePoints // nil if named restore points are not supported
	Access
	Release string
	// Sizes, Balance and EvictForReplicas may be nil; see AgentOptions.
	Sizes            SizesFunc
	Balance          func() bool
	EvictForReplicas func() bool
	// Traffic may be nil, and moves and spreads of databases are then not checked.
	Traffic TrafficFunc
	// Events, if set, returns the cluster's recent events, oldest first.
	Events func(ctx context.Context) []Event
	// Debug, if set, serves the paths under /debug/. They require the same permissions as changes.
	Debug http.Handler
}

const (
	surveyTimeout = 2 * time.Second  // how long a survey waits for other nodes
	changeTimeout = 15 * time.Second // how long a request waits for its change to be committed
)

// EnsureDefaults sets default values for unset options.
func (o *AdminOptions) EnsureDefaults() {
	if o.Clock == nil {
		o.Clock = time.Now
	}
}

// Validate returns an error that lists all invalid options.
func (o *AdminOptions) Validate() error {
	var f problems
	f.check(isHexID(string(o.Self)), "cluster options: Self is not a valid node ID")
	f.check(o.Local != nil, "cluster options: no Local")
	f.check(o.Meta != nil, "cluster options: no Meta")
	f.check(o.Client != nil, "cluster options: no Client")
	f.check(o.Replicas != nil, "cluster options: no Replicas")
	return errors.Join(f...)
}

// rangeSchemaType returns the type that stands for Range in the OpenAPI description. Generated clients depend on its
// name.
func rangeSchemaType() reflect.Type {
	type Range struct {
		From uint16 `json:"from"`
		To   uint16 `json:"to"`
	}
	return reflect.TypeFor[Range]()
}

// schemaNames has the types whose name in the OpenAPI description differs from that in Go.
var schemaNames = map[reflect.Type]string{
	reflect.TypeFor[Document]():            "Document",
	reflect.TypeFor[StandbyRestorePoint](): "StandbyMark",
	reflect.TypeFor[RestorePoint]():        "NamedCut",
	reflect.TypeFor[MakeRestorePoint]():    "MakeMark",
}

func schemaName(t reflect.Type, hint string) string {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return cmp.Or(schemaNames[t], huma.DefaultSchemaNamer(t, hint))
}

// Admin returns the HTTP handler of the admin API. It serves its OpenAPI description at /openapi.json.
func Admin(o AdminOptions) (http.Handler, error) {
	o.EnsureDefaults()
	if err := o.Validate(); err != nil {
		return nil, err
	}
	mux := http.NewServeMux()
	config := huma.DefaultConfig("Larder's cluster", o.Release)
	config.DocsPath, config.SchemasPath = "", "" // the documentation page would load third-party scripts
	config.CreateHooks = nil
	config.Components.Schemas = huma.NewMapRegistry("#/components/schemas/", schemaName)
	config.Components.Schemas.RegisterTypeAlias(reflect.TypeFor[Range](), rangeSchemaType())
	a := admin{o, humago.New(mux, config)}
	a.registerViews()
	a.registerNodes()
	a.registerShards()
	a.registerRecovery()
	a.registerMoves()
	a.registerMigrations()
	a.registerReshard()
	a.registerAutoBalance()
	a.registerPlacement()
	a.registerSnapshots()
	a.registerRestorePoints()
	a.registerBackups()
	a.registerEvents()
	a.registerStandby()
	a.registerScrub()
	a.registerClocks()
	a.registerFinalize()
	if o.Debug != nil {
		mux.Handle(debugPrefix, o.Debug)
	}
	return adminGuard(&a.Access, isSensitivePath, mux), nil
}

// admin implements the operations of the admin API.
type admin struct {
	AdminOptions
	api huma.API
}

// body wraps the JSON body of a request or response, as huma requires.
type body[T any] struct{ Body T }

// Accepted is the response to a change request. The change is committed, but may still be in progress.
type Accepted struct {
	Version uint64 `json:"version" doc:"Version of the cluster metadata that contains the change"`
	ID      uint64 `json:"id,omitempty" doc:"ID of the move or migration"`
}

// register adds an operation to the admin API.
func register[I, O any](a admin, method, path, id, summary string, do func(context.Context, *I) (*O, error)) {
	huma.Register(a.api, huma.Operation{OperationID: id, Method: method, Path: path, Summary: summary}, do)
}

// applyWithID applies an Op that starts a move or a migration, and returns a response with its ID.
func (a admin) applyWithID(ctx context.Context, o Op) (*body[Accepted], error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	v, id, err := a.Meta.Begin(ctx, o)
	if err != nil {
		return nil, adminError(err)
	}
	return &body[Accepted]{Accepted{v.Metadata.Version, id}}, nil
}

// adminError wraps an error with the matching HTTP status.
func adminError(err error) error {
	code := HTTPStatus(err)
	if errors.Is(err, raftfsm.ErrNotLeader) {
		code = http.StatusServiceUnavailable
	}
	return huma.NewError(code, err.Error())
}

// apply applies an Op and returns a response without an ID.
func (a admin) apply(ctx context.Context, o Op) (*body[Accepted], error) {
	done, err := a.applyWithID(ctx, o)
	if err == nil {
		done.Body.ID = 0
	}
	return done, err
}

// metadataTimeout is how long a request waits for the cluster metadata on a node that has just started.
const metadataTimeout = 5 * time.Second

// waitView returns this node's view of the metadata, waiting up to metadataTimeout for the first one.
func (a admin) waitView(ctx context.Context) (*View, error) {
	ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	v, err := a.Meta.Wait(ctx, func(*View) bool { return true })
	if err != nil {
		return nil, adminError(ErrNoMetadata)
	}
	return v, nil
}

// resolveNode returns the ID of the node that a request names; see Document.FindNode.
func (a admin) resolveNode(ctx context.Context, text string) (NodeID, error) {
	v, err := a.waitView(ctx)
	if err != nil {
		return "", err
	}
	id, err := v.Metadata.FindNode(text)
	if err != nil {
		return "", huma.NewError(http.StatusNotFound, err.Error())
	}
	return id, nil
}

// survey queries all nodes and returns the status of the cluster, including its backups.
func (a admin) survey(ctx context.Context) (*Report, error) {
	v, err := a.waitView(ctx)
	if err != nil {
		return nil, err
	}
	var sizes *sizeTable
	var measuring sync.WaitGroup
	measuring.Go(func() { sizes = a.collectSizes(ctx, v.Metadata, v.Metadata.statusRequest()) })
	var upgrade *UpgradeReport
	measuring.Go(func() { upgrade = a.Meta.surveyUpgrade(ctx, v, a.Local.UpgradeWindow()) })
	var refusals []RefusedRequests
	measuring.Go(func() { refusals = a.collectRefusals(ctx, v.Metadata) })
	r := Survey(ctx, v, a.Self, a.Local.Status, a.Client, surveyTimeout)
	measuring.Wait()
	r.Refusals, r.Upgrade = refusals, upgrade
	if self := find(r.Nodes, func(n *NodeReport) bool { return n.ID == a.Self }); self != nil {
		self.Health = new(a.Local.Health(AllGroups))
	}
	slices.SortFunc(r.Logs, func(a, b ArchivedLog) int { return cmp.Compare(a.Shard, b.Shard) })
	// A shard's leader knows neither the gaps that earlier leaders have left, nor which gaps a backup has covered.
	if r.Backups = a.backupStatus(ctx); r.Backups != nil && r.Backups.Gaps != nil {
		for i := range r.Logs {
			r.Logs[i].Needs = r.Backups.Gaps.Needs[r.Logs[i].Shard]
		}
	}
	r.addSizes(v.Metadata, sizes, a.planner(), a.Clock())
	r.addBalance(v.Metadata, sizes)
	if r.Settled && a.Sizes != nil {
		r.Settled = !r.awaitsPlanner(v.Metadata, sizes, *a.planner())
	}
	r.addVerdict()
	return &r, nil
}

// noInput is the input type of operations without parameters.
type noInput struct{}

func (a admin) registerViews() {
	register(a, http.MethodGet, "/v1/status", "status", "Get the status of the cluster", func(ctx context.Context, _ *noInput) (*body[Report], error) {
		r, err := a.survey(ctx)
		if err != nil {
			return nil, err
		}
		return &body[Report]{*r}, nil
	})
	register(a, http.MethodPost, "/v1/rebalance", "rebalance", "Rebalance the replicas of all shards, including manually placed ones",
		func(ctx context.Context, _ *noInput) (*body[Accepted], error) { return a.apply(ctx, &Rebalance{}) })
	register(a, http.MethodPut, "/v1/replication-factor", "set-replication-factor", "Set the number of replicas per shard",
		a.setReplicas)
	register(a, http.MethodPut, "/v1/read-replicas", "set-read-replicas", "Set the number of additional non-voting replicas per shard",
		func(ctx context.Context, in *body[SetReadReplicas]) (*body[Accepted], error) {
			return a.apply(ctx, &in.Body)
		})
}

// SetReplicas is a request to change the replication factor.
type SetReplicas struct {
	Replicas int   `json:"replicas"`
	OneVoter *bool `json:"one_voter,omitempty" doc:"If false, refuse two replicas, because the second has no vote and cannot take over"`
}

// setReplicas changes the replication factor. If the caller sets OneVoter to false, it refuses two replicas, which have
// a single voter and so tolerate no more failures than one replica. Requests from clients that omit the field are not
// checked.
func (a admin) setReplicas(ctx context.Context, in *body[SetReplicas]) (*body[Accepted], error) {
	if n := in.Body.Replicas; n > 1 && VotersOf(n) == 1 && in.Body.OneVoter != nil && !*in.Body.OneVoter {
		return nil, adminError(refuse("%d replicas have one voter: when its node is lost the shard stops, with no failover. "+
			"Use 3, or confirm with --one-voter", n))
	}
	return a.apply(ctx, &SetReplicationFactor{in.Body.Replicas})
}

// nodePath is a path parameter that names a node by its ID, an ID prefix, or an address.
type nodePath struct {
	Node string `path:"node" doc:"Node ID, ID prefix or address"`
}

func (a admin) registerNodes() {
	register(a, http.MethodGet, "/v1/nodes", "list-nodes", "List the nodes", func(ctx context.Context, _ *noInput) (*body[[]NodeReport], error) {
		r, err := a.survey(ctx)
		if err != nil {
			return nil, err
		}
		return &body[[]NodeReport]{r.Nodes}, nil
	})
	about := func(op func(NodeID) Op) func(context.Context, *nodePath) (*body[Accepted], error) {
		return func(ctx context.Context, in *nodePath) (*body[Accepted], error) {
			id, err := a.resolveNode(ctx, in.Node)
			if err != nil {
				return nil, err
			}
			return a.apply(ctx, op(id))
		}
	}
	register(a, http.MethodPost, "/v1/nodes/{node}/drain", "drain-node", "Move a node's replicas to other nodes", a.drain)
	register(a, http.MethodPost, "/v1/drain", "drain-nodes", "Drain several nodes, and merge the shards that the others do not need", a.drainNodes)
	register(a, http.MethodPost, "/v1/nodes/{node}/undrain", "undrain-node", "Return a drained node to service",
		about(func(id NodeID) Op { return &Undrain{id} }))
	register(a, http.MethodDelete, "/v1/nodes/{node}", "remove-node", "Remove a node that has no replicas",
		about(func(id NodeID) Op { return &Remove{id} }))
}

// checkClusterMode returns an error if any node has cluster-enabled no. Operations that move slots of all databases call it,
// because they would break the commands across slots of such a node's clients.
func (a admin) checkClusterMode(ctx context.Context) error {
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
	return adminError(refuse("%s, so its clients may use commands across slots. Use larder cluster move-database or spread-database, "+
		"or start all nodes with cluster-enabled yes first; applications then need a client for Redis Cluster", sentenceFor(nodes, "has cluster-enabled no", "have cluster-enabled no")))
}

type shardPath struct {
	Shard uint32 `path:"shard"`
}

type leaderInput struct {
	Shard uint32 `path:"shard"`
	Body  struct {
		Node string `json:"node" doc:"Node ID, ID prefix or address"`
	}
}

func (a admin) registerShards() {
	register(a, http.MethodGet, "/v1/shards", "list-shards", "List the shards", func(ctx context.Context, _ *noInput) (*body[[]GroupReport], error) {
		r, err := a.survey(ctx)
		if err != nil {
			return nil, err
		}
		return &body[[]GroupReport]{r.Groups[1:]}, nil
	})
	register(a, http.MethodPost, "/v1/shards", "add-shards", "Add shards, without slots", a.addShards)
	register(a, http.MethodDelete, "/v1/shards/{shard}", "remove-shard", "Remove a shard that owns no slots", a.removeShard)
	register(a, http.MethodPut, "/v1/shards/{shard}/leader", "prefer-leader", "Make a voter the leader of a shard",
		func(ctx context.Context, in *leaderInput) (*body[Accepted], error) {
			id, err := a.resolveNode(ctx, in.Body.Node)
			if err != nil {
				return nil, err
			}
			return a.apply(ctx, &PreferLeader{in.Shard, id})
		})
}
