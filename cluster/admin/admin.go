package admin

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/raftfsm"
)

// Options holds the dependencies of the admin API.
type Options struct {
	control.Source
	// Local is this node's control API.
	Local         *control.Server
	RestorePoints RestorePoints // nil if named restore points are not supported
	Access
	Release string
	// Sizes, Balance and EvictForReplicas may be nil; see Options.
	Sizes            control.SizesFunc
	Balance          func() bool
	EvictForReplicas func() bool
	// Traffic may be nil, and moves and spreads of databases are then not checked.
	Traffic control.TrafficFunc
	// Events, if set, returns the cluster's recent events, oldest first.
	Events func(ctx context.Context) []control.Event
	// Debug, if set, serves the paths under /debug/. They require the same permissions as changes.
	Debug http.Handler
}

// EnsureDefaults sets default values for unset options.
func (o *Options) EnsureDefaults() {
	if o.Clock == nil {
		o.Clock = time.Now
	}
}

// Validate returns an error that lists all invalid options.
func (o *Options) Validate() error {
	var f metadata.Problems
	f.Check(metadata.IsHexID(string(o.Self)), "cluster options: Self is not a valid node ID")
	f.Check(o.Local != nil, "cluster options: no Local")
	f.Check(o.Meta != nil, "cluster options: no Meta")
	f.Check(o.Client != nil, "cluster options: no Client")
	f.Check(o.Replicas != nil, "cluster options: no Replicas")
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
	reflect.TypeFor[metadata.Cluster]():             "Document",
	reflect.TypeFor[metadata.StandbyRestorePoint](): "StandbyMark",
	reflect.TypeFor[RestorePoint]():                 "NamedCut",
	reflect.TypeFor[MakeRestorePoint]():             "MakeMark",
}

func schemaName(t reflect.Type, hint string) string {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return cmp.Or(schemaNames[t], huma.DefaultSchemaNamer(t, hint))
}

// Handler returns the HTTP handler of the admin API. It serves its OpenAPI description at /openapi.json.
func Handler(o Options) (http.Handler, error) {
	o.EnsureDefaults()
	if err := o.Validate(); err != nil {
		return nil, err
	}
	mux := http.NewServeMux()
	config := huma.DefaultConfig("Larder's cluster", o.Release)
	config.DocsPath, config.SchemasPath = "", "" // the documentation page would load third-party scripts
	config.CreateHooks = nil
	config.Components.Schemas = huma.NewMapRegistry("#/components/schemas/", schemaName)
	config.Components.Schemas.RegisterTypeAlias(reflect.TypeFor[metadata.Range](), rangeSchemaType())
	a := server{o, humago.New(mux, config)}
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
	return guard(&a.Access, isSensitivePath, mux), nil
}

// server implements the operations of the admin API.
type server struct {
	Options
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
func register[I, O any](a server, method, path, id, summary string, do func(context.Context, *I) (*O, error)) {
	huma.Register(a.api, huma.Operation{OperationID: id, Method: method, Path: path, Summary: summary}, do)
}

// applyWithID applies an Op that starts a move or a migration, and returns a response with its ID.
func (a server) applyWithID(ctx context.Context, o metadata.Op) (*body[Accepted], error) {
	ctx, cancel := context.WithTimeout(ctx, control.ChangeTimeout)
	defer cancel()
	v, id, err := a.Meta.Begin(ctx, o)
	if err != nil {
		return nil, apiError(err)
	}
	return &body[Accepted]{Accepted{v.Metadata.Version, id}}, nil
}

// apiError wraps an error with the matching HTTP status.
func apiError(err error) error {
	code := control.HTTPStatus(err)
	if errors.Is(err, raftfsm.ErrNotLeader) {
		code = http.StatusServiceUnavailable
	}
	return huma.NewError(code, err.Error())
}

// apply applies an Op and returns a response without an ID.
func (a server) apply(ctx context.Context, o metadata.Op) (*body[Accepted], error) {
	done, err := a.applyWithID(ctx, o)
	if err == nil {
		done.Body.ID = 0
	}
	return done, err
}

// metadataTimeout is how long a request waits for the cluster metadata on a node that has just started.
const metadataTimeout = 5 * time.Second

// waitView returns this node's view of the metadata, waiting up to metadataTimeout for the first one.
func (a server) waitView(ctx context.Context) (*metadata.View, error) {
	ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	v, err := a.Meta.Wait(ctx, func(*metadata.View) bool { return true })
	if err != nil {
		return nil, apiError(control.ErrNoMetadata)
	}
	return v, nil
}

// resolveNode returns the ID of the node that a request names; see Cluster.FindNode.
func (a server) resolveNode(ctx context.Context, text string) (metadata.NodeID, error) {
	v, err := a.waitView(ctx)
	if err != nil {
		return "", err
	}
	id, err := FindNode(v.Metadata, text)
	if err != nil {
		return "", huma.NewError(http.StatusNotFound, err.Error())
	}
	return id, nil
}

// survey queries all nodes and returns the status of the cluster, including its backups.
func (a server) survey(ctx context.Context) (*status.Report, error) {
	v, err := a.waitView(ctx)
	if err != nil {
		return nil, err
	}
	var sizes *plan.SizeTable
	var measuring sync.WaitGroup
	measuring.Go(func() { sizes = a.collectSizes(ctx, v.Metadata, status.SizesRequestFor(v.Metadata)) })
	var upgrade *status.UpgradeReport
	measuring.Go(func() { upgrade = a.Meta.SurveyUpgrade(ctx, v, a.Local.UpgradeWindow()) })
	var refusals []status.RefusedRequests
	measuring.Go(func() { refusals = a.collectRefusals(ctx, v.Metadata) })
	r := control.Survey(ctx, v, a.Self, a.Local.Status, a.Client, control.SurveyTimeout)
	measuring.Wait()
	r.Refusals, r.Upgrade = refusals, upgrade
	if self := metadata.Find(r.Nodes, func(n *status.NodeReport) bool { return n.ID == a.Self }); self != nil {
		self.Health = new(a.Local.Health(plan.AllGroups))
	}
	slices.SortFunc(r.Logs, func(a, b status.ArchivedLog) int { return cmp.Compare(a.Shard, b.Shard) })
	// A shard's leader knows neither the gaps that earlier leaders have left, nor which gaps a backup has covered.
	if r.Backups = a.backupStatus(ctx); r.Backups != nil && r.Backups.Gaps != nil {
		for i := range r.Logs {
			r.Logs[i].Needs = r.Backups.Gaps.Needs[r.Logs[i].Shard]
		}
	}
	r.AddSizes(v.Metadata, sizes, a.planner(), a.Clock())
	r.AddBalance(v.Metadata, sizes)
	if r.Settled && a.Sizes != nil {
		r.Settled = !r.AwaitsPlanner(v.Metadata, sizes, *a.planner())
	}
	r.AddVerdict()
	return &r, nil
}

// noInput is the input type of operations without parameters.
type noInput struct{}

func (a server) registerViews() {
	register(a, http.MethodGet, "/v1/status", "status", "Get the status of the cluster", func(ctx context.Context, _ *noInput) (*body[status.Report], error) {
		r, err := a.survey(ctx)
		if err != nil {
			return nil, err
		}
		return &body[status.Report]{*r}, nil
	})
	register(a, http.MethodPost, "/v1/rebalance", "rebalance", "Rebalance the replicas of all shards, including manually placed ones",
		func(ctx context.Context, _ *noInput) (*body[Accepted], error) {
			return a.apply(ctx, &metadata.Rebalance{})
		})
	register(a, http.MethodPut, "/v1/replication-factor", "set-replication-factor", "Set the number of replicas per shard",
		a.setReplicas)
	register(a, http.MethodPut, "/v1/read-replicas", "set-read-replicas", "Set the number of additional non-voting replicas per shard",
		func(ctx context.Context, in *body[metadata.SetReadReplicas]) (*body[Accepted], error) {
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
func (a server) setReplicas(ctx context.Context, in *body[SetReplicas]) (*body[Accepted], error) {
	if n := in.Body.Replicas; n > 1 && metadata.VotersOf(n) == 1 && in.Body.OneVoter != nil && !*in.Body.OneVoter {
		return nil, apiError(metadata.Refuse("%d replicas have one voter: when its node is lost the shard stops, with no failover. "+
			"Use 3, or confirm with --one-voter", n))
	}
	return a.apply(ctx, &metadata.SetReplicationFactor{Replicas: in.Body.Replicas})
}

// nodePath is a path parameter that names a node by its ID, an ID prefix, or an address.
type nodePath struct {
	Node string `path:"node" doc:"Node ID, ID prefix or address"`
}

func (a server) registerNodes() {
	register(a, http.MethodGet, "/v1/nodes", "list-nodes", "List the nodes", func(ctx context.Context, _ *noInput) (*body[[]status.NodeReport], error) {
		r, err := a.survey(ctx)
		if err != nil {
			return nil, err
		}
		return &body[[]status.NodeReport]{r.Nodes}, nil
	})
	about := func(op func(metadata.NodeID) metadata.Op) func(context.Context, *nodePath) (*body[Accepted], error) {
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
		about(func(id metadata.NodeID) metadata.Op { return &metadata.Undrain{Node: id} }))
	register(a, http.MethodDelete, "/v1/nodes/{node}", "remove-node", "Remove a node that has no replicas",
		about(func(id metadata.NodeID) metadata.Op { return &metadata.Remove{Node: id} }))
}

// checkClusterMode returns an error if any node has cluster-enabled no. Operations that move slots of all databases call it,
// because they would break the commands across slots of such a node's clients.
func (a server) checkClusterMode(ctx context.Context) error {
	r, err := a.survey(ctx)
	if err != nil {
		return err
	}
	var nodes []string
	for _, n := range r.Nodes {
		if n.OneShard {
			nodes = append(nodes, "node "+r.NameOf(n.ID))
		}
	}
	if len(nodes) == 0 {
		return nil
	}
	return apiError(metadata.Refuse("%s, so its clients may use commands across slots. Use larder cluster move-database or spread-database, "+
		"or start all nodes with cluster-enabled yes first; applications then need a client for Redis Cluster", status.SentenceFor(nodes, "has cluster-enabled no", "have cluster-enabled no")))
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

func (a server) registerShards() {
	register(a, http.MethodGet, "/v1/shards", "list-shards", "List the shards", func(ctx context.Context, _ *noInput) (*body[[]status.GroupReport], error) {
		r, err := a.survey(ctx)
		if err != nil {
			return nil, err
		}
		return &body[[]status.GroupReport]{r.Groups[1:]}, nil
	})
	register(a, http.MethodPost, "/v1/shards", "add-shards", "Add shards, without slots", a.addShards)
	register(a, http.MethodDelete, "/v1/shards/{shard}", "remove-shard", "Remove a shard that owns no slots", a.removeShard)
	register(a, http.MethodPut, "/v1/shards/{shard}/leader", "prefer-leader", "Make a voter the leader of a shard",
		func(ctx context.Context, in *leaderInput) (*body[Accepted], error) {
			id, err := a.resolveNode(ctx, in.Body.Node)
			if err != nil {
				return nil, err
			}
			return a.apply(ctx, &metadata.PreferLeader{Shard: in.Shard, Node: id})
		})
}

// FindNode returns the member that text names: by its ID, by an unambiguous ID prefix, or by one of its addresses.
func FindNode(d *metadata.Cluster, text string) (metadata.NodeID, error) {
	var found []metadata.NodeID
	for _, n := range d.Nodes {
		if string(n.ID) == text {
			return n.ID, nil
		}
		if text != "" && (strings.HasPrefix(string(n.ID), text) || n.Client == text || n.Peer == text || n.Admin == text) {
			found = append(found, n.ID)
		}
	}
	switch len(found) {
	case 0:
		return "", metadata.Refuse("node %.60q is not a member: larder cluster status lists the members", text)
	case 1:
		return found[0], nil
	}
	return "", metadata.Refuse("%.60q matches %d nodes: give a longer ID prefix", text, len(found))
}
