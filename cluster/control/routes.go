package control

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/cluster/status"
)

// Route is an operation of the control API, with a JSON request of type Q and a JSON response of type A.
type Route[Q, A any] struct {
	method string
	path   string
	// changes is set if the request has side effects. A missing response then yields raftfsm.ErrIndeterminate.
	changes bool
	// lenient accepts a request with fields from a later release, or without a body.
	lenient bool
	serve   func(*Server, context.Context, Q) (A, error)
}

// None is a request without a body, or a response without fields.
type None struct{}

const (
	get  = http.MethodGet
	post = http.MethodPost
)

// The routes that other packages call. Those with further checks have a method of Client instead.
var (
	// PingRoute exchanges the shared settings, and identifies the node.
	PingRoute = Route[[]Setting, Pong]{method: get, path: pathPing, lenient: true, serve: (*Server).handlePing}
	// StatusRoute returns the status of the node and its replicas.
	StatusRoute = Route[None, status.NodeStatus]{method: get, path: "/v1/status", serve: (*Server).handleStatus}
	// UsageRoute returns the node's limits and the sizes of its replicas.
	UsageRoute = Route[None, Usage]{method: get, path: "/v1/usage", serve: (*Server).handleUsage}
	// MeetRoute exchanges the descriptions of nodes that are waiting to bootstrap a cluster.
	MeetRoute = Route[Meeting, Meeting]{method: post, path: "/v1/meet", serve: (*Server).handleMeet}
	// IntroduceRoute announces the address of a member that is looking for the others.
	IntroduceRoute = Route[Presence, Introduction]{method: post, path: pathIntroduce, serve: (*Server).handleIntroduce}
	// EventsRoute exchanges recent events.
	EventsRoute = Route[[]Event, []Event]{method: post, path: "/v1/events", lenient: true, serve: (*Server).handleEvents}
	// SettingsRoute returns once the latest users and shared directives are in effect on the node. The metadata has only
	// the hashes of passwords, so the request has the text of those that CONFIG SET has just set.
	SettingsRoute = Route[[][]byte, None]{method: post, path: "/v1/users", lenient: true, serve: (*Server).handleSettings}
	// DeliveriesRoute reports whether the node's clients have received the replies to their pops.
	DeliveriesRoute = Route[DeliveryQuery, DeliveryReport]{method: post, path: "/v1/deliveries", serve: (*Server).handleDeliveries}
	// SyncRoute syncs the node's log, and returns the last entry of a group that this covers.
	SyncRoute = Route[SyncRequest, SyncedEntry]{method: post, path: "/v1/sync", changes: true, serve: (*Server).handleSync}
	// ScrubRoute starts a scrub of the node's files, and of the shards that it leads.
	ScrubRoute = Route[None, None]{method: post, path: "/v1/scrub", changes: true, serve: (*Server).handleScrub}
	// DigestRoute runs a step of a comparison of replicas.
	DigestRoute = Route[DigestRequest, DigestResponse]{method: post, path: "/v1/digest", serve: (*Server).handleDigest}
	// FencesRoute exchanges the fences of recovered shards.
	FencesRoute = Route[Fences, Fences]{method: post, path: "/v1/fences", serve: (*Server).handleFences}
	// RemainsRoute describes the node's replicas of dead shards.
	RemainsRoute = Route[RemainsRequest, status.NodeRemains]{method: post, path: "/v1/remains", serve: (*Server).handleRemains}
	// BackupRoute starts or removes a backup. The node must lead the meta group.
	BackupRoute = Route[BackupRequest, BackupBegun]{method: post, path: "/v1/backups", changes: true, serve: (*Server).handleBackup}
	// StandbyRoute calls Standby.Hold, and returns the status of the shards that the node leads.
	StandbyRoute = Route[None, []metadata.StandbyShard]{method: post, path: "/v1/standby", serve: (*Server).handleStandby}
	// ResetClocksRoute calls Clocks.Reset.
	ResetClocksRoute = Route[None, []status.ShardClock]{method: post, path: pathClock, changes: true, serve: (*Server).handleResetClocks}
)

var (
	opRoute       = Route[json.RawMessage, OpDone]{method: post, path: "/v1/op", changes: true, serve: (*Server).handleOp}
	joinRoute     = Route[metadata.Join, Joined]{method: post, path: pathJoin, changes: true, serve: (*Server).handleJoin}
	transferRoute = Route[transferRequest, None]{method: post, path: "/v1/transfer", changes: true, serve: (*Server).handleTransfer}
	reachRoute    = Route[reachRequest, reachResponse]{method: post, path: "/v1/reach", serve: (*Server).handleReach}
	sizesRoute    = Route[plan.SizesRequest, plan.NodeSizes]{method: post, path: "/v1/sizes", lenient: true, serve: (*Server).handleSizes}
	trafficRoute  = Route[TrafficRequest, NodeTraffic]{method: post, path: "/v1/traffic", changes: true, serve: (*Server).handleTraffic}
	clockRoute    = Route[None, ClockReading]{method: get, path: pathClock, serve: (*Server).handleClock}
	archiveRoute  = Route[archiveRequest, ArchiveProgress]{method: post, path: "/v1/archive", serve: (*Server).handleArchive}
)

// jsonRoute is a Route of any type.
type jsonRoute interface {
	pattern() string
	answer(s *Server, r *http.Request) (any, error)
}

var jsonRoutes = []jsonRoute{
	PingRoute, StatusRoute, UsageRoute, MeetRoute, IntroduceRoute, EventsRoute, SettingsRoute, DeliveriesRoute, SyncRoute,
	ScrubRoute, DigestRoute, FencesRoute, RemainsRoute, BackupRoute, StandbyRoute, ResetClocksRoute,
	opRoute, joinRoute, transferRoute, reachRoute, sizesRoute, trafficRoute, clockRoute, archiveRoute,
	restorePointRoute(pathHold), restorePointRoute(pathRestorePoint), restorePointRoute(pathRelease),
}

// Call sends a request to the node at a cluster address.
func (r Route[Q, A]) Call(ctx context.Context, c *Client, address string, request Q) (response A, err error) {
	var body []byte
	if !r.hasNoBody() {
		if body, err = json.Marshal(request); err != nil {
			return response, fmt.Errorf("encode a request to %s: %w", address, err)
		}
	}
	err = c.send(ctx, r.method, address, r.path, r.changes, body, &response)
	return response, err
}

// Serve answers a request on the local node.
func (r Route[Q, A]) Serve(ctx context.Context, local *Server, request Q) (A, error) {
	return r.serve(local, ctx, request)
}

// Ask is Serve if n is the local node, which may have no cluster port, and otherwise Call.
func (r Route[Q, A]) Ask(ctx context.Context, local *Server, c *Client, n *metadata.Node, request Q) (A, error) {
	if n.ID == local.Self {
		return r.Serve(ctx, local, request)
	}
	return r.Call(ctx, c, n.Peer, request)
}

func (r Route[Q, A]) hasNoBody() bool {
	_, none := any(new(Q)).(*None)
	return none
}

func (r Route[Q, A]) pattern() string { return r.method + " " + r.path }

// answer decodes an HTTP request of up to MaxBytes bytes, and serves it.
func (r Route[Q, A]) answer(s *Server, in *http.Request) (any, error) {
	body, err := readBody(in)
	if err != nil {
		return nil, err
	}
	var request Q
	switch {
	case r.hasNoBody():
	case !r.lenient:
		err = metadata.DecodeStrictly(body, &request)
	case len(body) > 0:
		err = json.Unmarshal(body, &request)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errInvalid, err)
	}
	return r.Serve(in.Context(), s, request)
}
