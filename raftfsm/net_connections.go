package raftfsm

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/raftfsm/peer"
)

// NetworkOptions configures a Network.
type NetworkOptions struct {
	Endpoint *peer.Endpoint
	Group    uint32
	// Link is the number of the group's service at the endpoints. It defaults to Group.
	Link uint32
	// Address is the address at which other nodes reach this one.
	Address raft.ServerAddress
	// Resolve, if set, returns a replica's current address, or "" to use the address in the group's configuration. It
	// is called for every message.
	Resolve func(raft.ServerID) raft.ServerAddress
	// Timeout limits connecting and waiting for a response, including the time that a follower takes to store entries.
	// Large messages get more time (net_paced.go).
	Timeout time.Duration
	Logger  *slog.Logger
}

// Network is Raft's NetworkTransport over the connections of a peer.Endpoint. Each group has its own Network; the
// endpoint is shared.
//
// A message is delivered only to the replica that it is meant for, never to another node that has taken over its
// address. Otherwise votes and acknowledgements could count twice, and a node with a wiped disk could vote as its
// former self.
type Network struct {
	*raft.NetworkTransport
	resolve func(raft.ServerID) raft.ServerAddress
	address raft.ServerAddress
	stream  *streamLayer
}

var (
	_ Transport   = (*Network)(nil)
	_ peerMonitor = (*Network)(nil)
)

// pooledConns is the number of idle connections kept per replica: one for Raft's heartbeats and one for leadership
// probes.
const pooledConns = 2

const defaultNetworkTimeout = 2 * time.Second

// NewNetwork returns a transport that accepts connections immediately, so its group should be opened soon afterwards.
func NewNetwork(o NetworkOptions) *Network {
	orDefault(&o.Timeout, defaultNetworkTimeout)
	orDefault(&o.Logger, slog.New(slog.DiscardHandler))
	service := peer.Service{Kind: peer.Raft, Group: cmp.Or(o.Link, o.Group)}
	s := &streamLayer{Listener: o.Endpoint.Serve(service), endpoint: o.Endpoint, service: service}
	s.ctx, s.cancel = context.WithCancelCause(context.Background())
	s.mu.inbound = map[raft.ServerID]int{}
	config := &raft.NetworkTransportConfig{
		Stream:  s,
		MaxPool: pooledConns,
		Timeout: o.Timeout,
		Logger:  newRaftLogger(o.Logger.With("shard", o.Group)),
	}
	return &Network{
		NetworkTransport: raft.NewNetworkTransportWithConfig(config),
		resolve:          o.Resolve,
		address:          o.Address,
		stream:           s,
	}
}

// NewLoopback returns the transport of a group that will only ever have one replica. Every attempt to send fails.
func NewLoopback(address raft.ServerAddress) Transport {
	_, unconnected := raft.NewInmemTransport(address)
	return unconnected
}

// LocalAddr returns this node's advertised address, which may differ from its listen address.
func (n *Network) LocalAddr() raft.ServerAddress { return n.address }

// Close fails the RPCs in flight, closes all connections and waits for the transport to release them.
// NetworkTransport.Close alone would leave pooled and inbound connections open.
func (n *Network) Close() error {
	err := n.NetworkTransport.Close()
	n.CloseStreams()
	n.stream.openConns.Wait()
	return err
}

// PlaceAddress returns the address qualified with a replica's ID, as "host:port#id". Raft requires distinct addresses,
// so a configuration uses this form when two replicas have the same host and port.
func PlaceAddress(at raft.ServerAddress, id raft.ServerID) raft.ServerAddress {
	return raft.ServerAddress(DialAddress(at)) + idSeparator + raft.ServerAddress(id)
}

// DialAddress returns the "host:port" part of an address that PlaceAddress may have qualified.
func DialAddress(at raft.ServerAddress) string {
	address, _, _ := strings.Cut(string(at), idSeparator)
	return address
}

const idSeparator = "#"

// resolveAddress returns a replica's current address in the form of PlaceAddress. It falls back to the configured
// address if resolve is nil or returns "".
func resolveAddress(resolve func(raft.ServerID) raft.ServerAddress, id raft.ServerID, configured raft.ServerAddress) raft.ServerAddress {
	if resolve != nil {
		if known := resolve(id); known != "" {
			configured = known
		}
	}
	return PlaceAddress(configured, id)
}

// addressOf is resolveAddress with the Network's resolver.
func (n *Network) addressOf(id raft.ServerID, configured raft.ServerAddress) raft.ServerAddress {
	return resolveAddress(n.resolve, id, configured)
}

// AppendEntries and the following methods resolve the replica's address and qualify it with its ID before they call
// NetworkTransport, which dials by address alone.
func (n *Network) AppendEntries(id raft.ServerID, at raft.ServerAddress, q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) error {
	return n.NetworkTransport.AppendEntries(id, n.addressOf(id, at), q, a)
}

func (n *Network) RequestVote(id raft.ServerID, at raft.ServerAddress, q *raft.RequestVoteRequest, a *raft.RequestVoteResponse) error {
	return skipClosedConns(func() error { return n.NetworkTransport.RequestVote(id, n.addressOf(id, at), q, a) })
}

func (n *Network) RequestPreVote(id raft.ServerID, at raft.ServerAddress, q *raft.RequestPreVoteRequest, a *raft.RequestPreVoteResponse) error {
	return skipClosedConns(func() error { return n.NetworkTransport.RequestPreVote(id, n.addressOf(id, at), q, a) })
}

func (n *Network) TimeoutNow(id raft.ServerID, at raft.ServerAddress, q *raft.TimeoutNowRequest, a *raft.TimeoutNowResponse) error {
	return n.NetworkTransport.TimeoutNow(id, n.addressOf(id, at), q, a)
}

func (n *Network) InstallSnapshot(id raft.ServerID, at raft.ServerAddress, q *raft.InstallSnapshotRequest, a *raft.InstallSnapshotResponse,
	data io.Reader) error {
	return n.NetworkTransport.InstallSnapshot(id, n.addressOf(id, at), q, a, data)
}

// skipClosedConns repeats an idempotent request until it has used up the pooled connections that the replica has closed. A follower
// sends nothing, so its pool keeps them after a restart of that replica, and Raft would repeat a vote only after a timeout.
func skipClosedConns(send func() error) error {
	for range pooledConns {
		if err := send(); !isClosedByPeer(err) {
			return err
		}
	}
	return send()
}

// isClosedByPeer reports whether an RPC has failed because the other side had closed the connection.
func isClosedByPeer(err error) bool {
	if codecErr, ok := err.(interface{ Cause() error }); ok { // the errors of Raft's codec lack Unwrap
		err = codecErr.Cause()
	}
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

func (n *Network) notifyDisconnects(wake func()) {
	n.stream.mu.Lock()
	defer n.stream.mu.Unlock()
	n.stream.mu.onDisconnect = wake
}

func (n *Network) isConnected(id raft.ServerID) bool {
	n.stream.mu.Lock()
	defer n.stream.mu.Unlock()
	return n.stream.mu.inbound[id] > 0
}

func (n *Network) probe(ctx context.Context, id raft.ServerID, at raft.ServerAddress) probeResult {
	c, err := dialReplica(ctx, n.stream.endpoint, n.addressOf(id, at), n.stream.service)
	switch {
	case err == nil:
		_ = c.Close()
		return probeAnswered
	case errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, peer.ErrUnknownService), errors.Is(err, peer.ErrOtherNode):
		return probeRefused
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
		return probeUnanswered
	}
	return probeFailed
}

// streamLayer implements raft.StreamLayer on one group's service of the endpoint.
type streamLayer struct {
	net.Listener
	endpoint  *peer.Endpoint
	service   peer.Service
	ctx       context.Context // cancelled under mu when the transport closes, which closes its connections
	cancel    context.CancelCauseFunc
	openConns sync.WaitGroup // those that the transport has not closed yet

	mu struct {
		lock.Leaf
		inbound      map[raft.ServerID]int // the number of open connections by their dialer
		onDisconnect func()                // see peerMonitor; may be nil
	}
}

// Accept returns the next connection.
func (s *streamLayer) Accept() (net.Conn, error) {
	c, err := s.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return s.track(c, raft.ServerID(c.(*peer.Conn).RemoteNode()))
}

// Dial connects to the same group of another node.
func (s *streamLayer) Dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(s.ctx, timeout)
	defer cancel()
	c, err := dialReplica(ctx, s.endpoint, to, s.service)
	if err != nil {
		return nil, err
	}
	return s.track(&pacedConn{Conn: c}, "")
}

// dialReplica connects to the replica named by an address in the form of PlaceAddress. It fails if another node
// answers.
func dialReplica(ctx context.Context, e *peer.Endpoint, at raft.ServerAddress, s peer.Service) (net.Conn, error) {
	_, node, _ := strings.Cut(string(at), idSeparator)
	return e.DialNode(ctx, DialAddress(at), node, s)
}

// Close stops accepting and dialing, and closes the underlying connections. NetworkTransport calls it.
func (s *streamLayer) Close() error {
	s.mu.Lock()
	s.cancel(raft.ErrTransportShutdown)
	s.mu.Unlock()
	return s.Listener.Close()
}

// track registers and wraps a new connection. dialer is the replica that has opened it, or "" if this one has. After Close, track
// closes the connection and fails.
func (s *streamLayer) track(c net.Conn, dialer raft.ServerID) (net.Conn, error) {
	stop := context.AfterFunc(s.ctx, func() { _ = c.Close() })
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx.Err() != nil {
		return nil, raft.ErrTransportShutdown
	}
	s.mu.inbound[dialer]++
	s.openConns.Add(1)
	return streamConn{c, sync.OnceFunc(func() {
		stop()
		s.untrack(dialer)
	})}, nil
}

// untrack unregisters a closed connection.
func (s *streamLayer) untrack(dialer raft.ServerID) {
	defer s.openConns.Done()
	s.mu.Lock()
	s.mu.inbound[dialer]--
	wasLast, notify := s.mu.inbound[dialer] == 0, s.mu.onDisconnect
	if wasLast {
		delete(s.mu.inbound, dialer)
	}
	s.mu.Unlock()
	if wasLast && dialer != "" && notify != nil {
		notify()
	}
}

type streamConn struct {
	net.Conn
	untrack func()
}

// Close closes the connection and unregisters it.
func (c streamConn) Close() error {
	defer c.untrack()
	return c.Conn.Close()
}
