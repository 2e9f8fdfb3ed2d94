// Package server starts and stops a server and opens its listeners. The components have their own packages:
//
//	node       persistent state: shards, routing, checkpoints, eviction, cluster membership
//	session    one client on its event loop
//	commands   the server's own commands
//	metrics    metrics and health endpoints
//	audit      the audit log
//	console    the web console on the admin port
//	pubsub     channels and their subscribers
//	certs      TLS
//	config     directives
//	transport  event loops and connections
//	resp       the protocol
//
// Dependencies point downward: session imports node, and commands imports both. The only upward calls are those from the
// node to the event loops, through node.Sessions.
//
//	server.go            Start; admission of clients
//	redis_data.go        the import of Redis's files at the first start
//	drain.go             Stop and Wait: the steps of a shutdown
//	topology_follow.go   forwarding, and leader changes for sessions and Sentinel clients
//	watchdog.go          exits the process after a deadlock
//	processors.go        how many CPUs the process uses
//	embedded.go          the hooks of package lardertest
//	health.go            the metrics port
//	audit.go             the audit log
//	log_user_data.go     hide-user-data-from-log
//	diagnostics.go       profiles, INFO and the configuration on the admin port
//	logins.go            setup of logins by token and by certificate
//	console.go           console setup, admin API permissions, and tls-admin-port
package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/embedded"
	"github.com/larder-db/larder/internal/httpserver"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/access/audit"
	"github.com/larder-db/larder/server/internal/clustering/membership"
	"github.com/larder-db/larder/server/internal/clustering/settings"
	"github.com/larder-db/larder/server/internal/commands"
	"github.com/larder-db/larder/server/internal/console"
	"github.com/larder-db/larder/server/internal/coordinator"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/recovery"
	"github.com/larder-db/larder/server/session"
	"github.com/larder-db/larder/server/transport"
)

// Server is one running server.
type Server struct {
	host        *session.Host
	network     transport.Network // nil means the system's network
	delayHook   func(node.Point)  // Options.Late
	exit        func(status int)
	embedded    *embedded.Process // nil unless the server runs inside a test of package lardertest
	process     *commands.Process
	coordinator *coordinator.Service // nil until the server listens
	addrs       []net.Addr
	metrics     *httpserver.Server              // nil if disabled
	audit       *audit.Log                      // nil if disabled
	console     atomic.Pointer[console.Console] // nil if disabled

	announcedLeader atomic.Pointer[membership.ClusterNode] // the leader last announced to Sentinel clients

	cancelBackground context.CancelFunc // cancels the background goroutines
	running          sync.WaitGroup

	watchdog        *watchdog
	stopWatchdog    context.CancelFunc // nil if the watchdog is not running
	watchdogRunning sync.WaitGroup

	fileLimit     atomic.Int64 // open file limit of the process
	scrapeBlocked atomic.Bool  // see metricsInfo

	serving      atomic.Bool // the event loops are running, so INFO can be computed
	stopOnce     sync.Once
	stopped      chan struct{} // closed by Stop
	stopRequests chan stopRequest

	skipDelayOnce sync.Once
	delaySkipped  chan struct{} // closed by SkipShutdownDelay
}

// stopRequest holds the arguments of Stop.
type stopRequest struct {
	save bool
}

// Options holds the server's settings that are not configuration directives.
type Options struct {
	node.Hooks
	// Successor creates the importer that replicates from another server for REPLICAOF. If nil, REPLICAOF is rejected.
	Successor func(srv *Server) session.Successor
	// ImportFile loads a file of redis-server through Server.Dial, before the client ports open. If it is nil, a first start with such
	// a file fails.
	ImportFile func(srv *Server, path string) error
	// Network carries all client and peer connections. Nil means the system's network.
	Network transport.Network
	// Exit terminates the process with the given status after a fatal error. The default is os.Exit. If it returns, it
	// must ensure that no later action of the server is externally visible.
	Exit func(status int)
	// TokenClock replaces the system's clock for the expiry of tokens. It is for tests.
	TokenClock func() time.Time
	// AdjustThreads makes GOMAXPROCS and the event loops follow the load. It is for a process that runs only this server.
	AdjustThreads bool
	// SkipFairness keeps the batching of a pipeline independent of real time. It is for tests that count costs.
	SkipFairness bool
}

// StartWith opens the data directory and starts listening. The server runs until Wait returns.
func StartWith(ctx context.Context, c *config.Config, log *slog.Logger, o Options) (_ *Server, err error) {
	log = HideUserData(log, c)
	defer func() { err = hideUserDataIn(err, c) }()
	if err := preloadSettings(c, log); err != nil {
		return nil, err
	}
	v := c.Load()
	if o.Exit == nil {
		o.Exit = os.Exit
	}
	srv := &Server{network: o.Network, delayHook: o.Late, exit: o.Exit, embedded: o.Embedded, stopped: make(chan struct{}), stopRequests: make(chan stopRequest, 1)}
	srv.delaySkipped = make(chan struct{})
	srv.process = commands.NewProcess(srv.Stop)
	srv.process.SkipShutdownDelay = srv.SkipShutdownDelay
	srv.host = session.NewHost(c, log, newCommandTable(c, srv.process))
	srv.host.Embedded = o.Embedded
	if err := checkAddressSpace(addressSpaceLimit()); err != nil && o.Embedded == nil {
		return nil, err
	}
	if err := srv.fitMaxClients(); err != nil {
		return nil, err
	}
	if err := srv.fitMaxBulkLen(); err != nil {
		return nil, err
	}
	if err := srv.openTokens(v, o.TokenClock); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			srv.host.Tokens.Close()
		}
	}()
	o.OneOfMany = o.OneOfMany || o.Embedded != nil
	options := node.Options{
		Hooks: o.Hooks, Network: peerNetwork(o.Network), Restore: recovery.Together, OpensPortsLater: true, Debug: srv.debugHandler(),
	}
	if err := recovery.First(ctx, c, options, log); err != nil {
		return nil, err
	}
	if srv.host.Node, err = srv.openNode(ctx, options); err != nil {
		return nil, err
	}
	if o.SkipFairness {
		srv.host.Node.SkipFairness()
	}
	srv.host.Topology = srv.host.Node.Member
	if err := background.LogIfSlow(log, "waiting for a quorum to store the ACL users of this node's files", func() error { return srv.host.StartUsers(ctx) }); err != nil {
		closeCtx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		return nil, errors.Join(err, srv.host.Node.Close(closeCtx, false))
	}
	srv.installDefaultUserCheck()
	srv.host.Node.StartHeap, _ = node.GoMemory()
	if err := srv.openAudit(v); err != nil {
		closeCtx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		err = errors.Join(err, srv.host.Node.Close(closeCtx, false))
		srv.closeAudit()
		return nil, err
	}
	if o.Successor != nil {
		srv.host.Successor = o.Successor(srv)
	}
	if err := srv.listen(ctx, v, o.ImportFile); err != nil {
		closeCtx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		return nil, errors.Join(err, srv.close(closeCtx, false))
	}
	watchdogCtx, stopWatchdog := context.WithCancel(context.Background())
	srv.watchdog, srv.stopWatchdog = newWatchdog(log, srv.watchdogSubjects, srv.exitDeadlocked), stopWatchdog
	srv.watchdog.scriptPolls, srv.watchdog.awaitsDisk = srv.scriptPolls, srv.host.Node.Health().Disk.Waiting
	if o.Embedded != nil {
		o.Embedded.Server = embeddedServer{srv}
	} else { // the watchdog examines and ends the whole process
		srv.watchdogRunning.Go(func() { srv.watchdog.run(watchdogCtx) })
	}
	if err := srv.listenMetrics(v); err != nil {
		closeCtx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		return nil, errors.Join(err, srv.close(closeCtx, false))
	}
	srv.markServing()
	srv.openConsole(v)
	background, stop := context.WithCancel(context.Background())
	srv.cancelBackground = stop
	srv.running.Go(func() { srv.host.FollowSettings(background) })
	if !options.OneOfMany {
		srv.running.Go(func() { srv.followMemoryLimit(background) })
	}
	if o.AdjustThreads {
		srv.running.Go(func() { srv.adjustThreads(background) })
	}
	if topology := srv.host.Topology; srv.host.Node.Clustered {
		srv.running.Go(func() { srv.host.TrackLeading(background) })
	} else {
		srv.running.Go(func() { srv.pollTopology(background, topology) })
	}
	return srv, nil
}

// preloadSettings puts the shared directives of the last run in force. It fails if their record is unreadable.
func preloadSettings(c *config.Config, log *slog.Logger) error {
	applied, err := datadir.OpenApplied(c.Load().Dir)
	if err != nil {
		return err
	}
	id, _, _ := datadir.LoadIdentity(c.Load().Dir) // opening the node reports an error
	state, damaged := datadir.LoadMemberState(c.Load().Dir, id)
	if err := settings.Preload(c, applied.Load(), damaged || len(state.Peers) > 0); err != nil {
		log.Warn("cannot restore the shared directives that were in force", "error", err)
	}
	return nil
}

// markServing is called once all ports are open.
func (srv *Server) markServing() {
	srv.serving.Store(true)
	srv.host.Node.Health().MarkServing()
	srv.host.Node.ResumeScripts()
}

// peerNetwork converts n to the network interface of package peer.
func peerNetwork(n transport.Network) peer.Network {
	if n == nil {
		return nil // not an interface value that holds nil
	}
	return n
}

// renameLookup returns a function that maps a lowercase command name to its name after rename-command, and reports
// whether the command was renamed.
func renameLookup(list []config.Rename) func(string) (string, bool) {
	to := map[string]string{}
	for _, r := range list {
		to[strings.ToLower(r.From)] = r.To
	}
	return func(name string) (string, bool) {
		n, ok := to[name]
		return n, ok
	}
}

// registerConfigHooks registers the hooks that apply CONFIG SET to directives that are not re-read on each use.
func (srv *Server) registerConfigHooks() {
	srv.host.Config.OnRewrite(srv.host.Accounts.Configured)
	srv.host.Config.OnChange(func(_, new *config.Values) error {
		if err := srv.host.Node.AOF.SetPolicy(node.LogPolicy(new.AppendFsync)); err != nil {
			return err
		}
		srv.host.SetSync(new.AppendFsync)
		return nil
	}, "appendfsync")
	srv.host.Config.OnChange(func(_, new *config.Values) error {
		srv.host.Node.SetEviction(new)
		return nil
	}, "maxmemory", "overflow", "maxmemory-policy", "maxmemory-samples", "lfu-log-factor", "lfu-decay-time", "import-mode")
	srv.host.Config.OnChange(func(_, new *config.Values) error {
		srv.host.Net.SetKeepAlive(new.TCPKeepAlive)
		return nil
	}, "tcp-keepalive")
	srv.host.Config.OnChange(func(_, new *config.Values) error {
		srv.host.ApplyLimits(new)
		return nil
	}, "proto-max-bulk-len", "client-query-buffer-limit", "max-reply-spill", "maxmemory", "maxmemory-clients")
	srv.host.Config.OnChange(func(_, new *config.Values) error {
		srv.host.SetEvents(new.NotifyKeyspaceEvents)
		return nil
	}, "notify-keyspace-events")
	srv.host.Config.OnChange(func(_, new *config.Values) error {
		srv.host.ConfigureHotKeys(new)
		return nil
	}, "hotkeys-top-k", "hotkeys-sampling-percentage", "hotkeys-window-seconds")
	srv.host.Config.OnChange(func(_, new *config.Values) error { return srv.checkMaxClients(new.MaxClients) }, "maxclients")
	srv.host.Config.OnChange(srv.reloadTLS, "tls-cert-file", "tls-key-file", "tls-key-file-pass", "tls-ca-cert-file", "tls-ca-cert-dir",
		"tls-client-cert-file", "tls-client-key-file", "tls-client-key-file-pass",
		"tls-auth-clients", "tls-protocols", "tls-ciphers", "tls-ciphersuites", "tls-session-caching")
	srv.registerLoginHooks() // after the hooks that can fail, because a rollback would load the previous keys again
	// This hook must be last so that it is never rolled back: the stored users may have had a different password than
	// the configuration.
	srv.host.Config.OnChange(func(_, new *config.Values) error { srv.host.SetPassword(new); return nil }, "requirepass", "requirepass-previous")
}

// reloadTLS applies the tls-* directives, and the files that they name, to new connections of clients and nodes.
func (srv *Server) reloadTLS(_, new *config.Values) error {
	if err := srv.host.Node.Certificates.Load(new); err != nil {
		srv.host.Log.Warn("cannot update the TLS settings; keeping the previous ones", "error", err)
		//lint:ignore ST1005 Redis's words
		return errors.New("Unable to update TLS configuration. Check server logs.")
	}
	return nil
}

// listen starts the event loops, search and forwarding, imports Redis's data if that is due, and opens all client ports.
func (srv *Server) listen(ctx context.Context, v *config.Values, importFile func(*Server, string) error) error {
	var err error
	var onSingleCalls func(error)
	if v.IOUring {
		var logOnce sync.Once
		onSingleCalls = func(err error) {
			logOnce.Do(func() { srv.host.Log.Info("not using io_uring: each read and write is a system call", "reason", err) })
		}
	}
	turnEnd := srv.host.TurnEnd
	if srv.delayHook != nil {
		turnEnd = func(l *transport.Loop) {
			srv.host.TurnEnd(l)
			srv.delayHook(node.PointTurn)
		}
	}
	srv.host.Net, err = transport.New(transport.Options{
		Network:       srv.network,
		Spool:         srv.host.Spool,
		OnSingleCalls: onSingleCalls,
		Loops:         srv.host.Node.Threads,
		IDBase:        srv.clientIDBase(),
		NewHandler:    srv.host.NewSession,
		Move:          srv.host.Move,
		Accept:        srv.accept,
		Full:          srv.filesExhausted,
		OnTurnEnd:     turnEnd,
		BusyPoll:      srv.host.BusyPoll,
		OnTick:        srv.host.Tick,
		KeepAlive:     v.TCPKeepAlive,
		Backlog:       &v.TCPBacklog,
		OnAcceptError: func(err error) { srv.host.Log.Error("cannot accept connections", "error", err) },

		ElectionTimeout: v.Cluster.ElectionTimeout,
	})
	if err != nil {
		return err
	}
	srv.coordinator = srv.process.StartCoordinator(srv.host)
	srv.host.Open(srv.host.Net)
	srv.host.Net.Start()
	srv.registerConfigHooks() // before any client is served, or CONFIG SET requirepass would change only the directive
	srv.host.StartDirectives(ctx)
	if err := srv.startForwarding(); err != nil {
		return err
	}
	if err := srv.importRedisData(importFile); err != nil {
		return err
	}
	// Open the plain port last, so that all other ports are open once it responds.
	var others []net.Addr
	if v.UnixSocket != "" {
		addr, err := srv.host.Net.ListenUnix(v.UnixSocket, os.FileMode(v.UnixSocketPerm))
		if err != nil {
			return fmt.Errorf("cannot listen on the Unix socket: %w", err)
		}
		others = append(others, addr)
	}
	if v.TLS.Port != 0 {
		if err := srv.listenTCP(v.Bind, v.TLS.Port, srv.listenTLS); err != nil {
			return err
		}
	}
	if err := srv.listenTLSAdmin(v); err != nil {
		return err
	}
	if err := srv.listenExtraPorts(v); err != nil {
		return err
	}
	others, srv.addrs = append(srv.addrs, others...), nil
	if v.Port != 0 {
		if err := srv.listenTCP(v.Bind, v.Port, srv.host.Net.Listen); err != nil {
			return err
		}
	}
	if srv.addrs = append(srv.addrs, others...); len(srv.addrs) == 0 {
		return errNoListener
	}
	return nil
}

// listenTCP listens on all bind addresses.
func (srv *Server) listenTCP(bind []string, port int, listen func(network, addr string) (net.Addr, error)) error {
	return listenOnEach(bind, port, func(network, address string) (net.Addr, error) {
		addr, err := listen(network, address)
		if err == nil {
			srv.addrs = append(srv.addrs, addr)
		}
		return addr, err
	}, func(address string, err error) {
		srv.host.Log.Debug("not listening on an optional address", "addr", address, "error", err)
	})
}

const (
	protectedModeReply = "-DENIED Redis is running in protected mode because protected mode is enabled and no password is set for the default user. In this mode connections are only accepted from the loopback interface. If you want to connect from external computers, either disable protected mode by 'CONFIG SET protected-mode no' from the loopback interface, set protected-mode to no in the configuration file, or set a password with requirepass.\r\n"
	maxClientsReply    = "-ERR max number of clients reached\r\n"
)

// accept admits a new connection, or returns the error reply to reject it with.
func (srv *Server) accept(c *transport.Conn) (reply []byte, ok bool) {
	hasFiles := srv.availableFiles() >= 0
	if c.Trusted() {
		return nil, hasFiles || c.Multiplexed()
	}
	if _, isOwn := c.User.(session.OwnImporter); isOwn {
		return nil, true
	}
	srv.process.Accepted.Add(1)
	v := srv.host.Config.Load()
	if srv.host.Accounts.Default().AnyPassword() && !v.ProtectedMode.Admits(c.RemoteAddr()) {
		srv.process.Refused.Add(1)
		return []byte(protectedModeReply), false
	}
	if !hasFiles || int64(srv.host.Net.Strangers()) > v.MaxClients { // forwarded clients count on their own node
		srv.process.Refused.Add(1)
		return []byte(maxClientsReply), false
	}
	return nil, true
}

// ExitRemoved is the exit code of a node that was removed from its cluster. Restarting the node does not help.
const ExitRemoved = 77

// ExitCopy is the exit code of a node whose data directory was refused as a copy. Restarting the node does not help.
const ExitCopy = 78

// fatal logs err and exits. It is called when the node was removed, or its state or log can no longer be trusted.
func (srv *Server) fatal(err error) {
	if errors.Is(err, metadata.ErrRemoved) {
		srv.host.Log.Error("exiting: the node was removed from its cluster, and cannot restart with this data directory unless cluster-rejoin is set", "error", err)
		srv.exit(ExitRemoved)
		return
	}
	if errors.Is(err, metadata.ErrAlreadyRunning) {
		srv.host.Log.Error("exiting: another process has taken this node's identity", "error", err)
		srv.exit(ExitCopy)
		return
	}
	srv.host.Log.Error("exiting after a fatal error to avoid serving wrong data; every acknowledged write is in the log", "error", err)
	srv.exit(1)
}

// close stops all components that have been started, and closes the node. If save is true, it takes a checkpoint first.
func (srv *Server) close(ctx context.Context, save bool) error {
	var err error
	srv.host.Node.Pause.End()
	srv.host.Node.AbandonScripts()
	srv.serving.Store(false)
	srv.closeConsole()
	srv.host.Tokens.Close() // before the workers, which may wait for keys
	srv.metrics.Close()
	if srv.cancelBackground != nil {
		srv.cancelBackground()
	}
	srv.running.Wait()
	if srv.coordinator != nil {
		srv.coordinator.Stop()
	}
	if srv.host.Net != nil {
		// Clients that do not read their replies are no failure of the server. They must not use up the node's time either.
		flushing, cancel := context.WithTimeout(ctx, closeTimeout/2)
		defer cancel()
		if err = srv.host.Net.Close(flushing); errors.Is(err, context.DeadlineExceeded) {
			srv.host.Log.Warn("closed connections whose clients have not read their replies")
			err = nil
		}
	}
	srv.process.Close()
	srv.host.Close()
	if srv.coordinator != nil {
		srv.coordinator.Close()
	}
	err = errors.Join(err, srv.host.Node.Close(ctx, save))
	srv.metrics.Wait()
	srv.closeAudit()
	if srv.stopWatchdog != nil { // last, because the shutdown can deadlock too
		srv.stopWatchdog()
		srv.watchdogRunning.Wait()
	}
	return err
}

// Addrs returns the addresses that the server listens on.
func (srv *Server) Addrs() []net.Addr { return srv.addrs }

// SetSupervisor sets the name of the service manager that INFO reports.
func (srv *Server) SetSupervisor(name string) { srv.process.SetSupervisor(name) }
