package session

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/embedded"
	"github.com/larder-db/larder/internal/tables"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/access/accounts"
	"github.com/larder-db/larder/server/internal/access/tokens"
	"github.com/larder-db/larder/server/internal/forwarding/origin"
	"github.com/larder-db/larder/server/internal/forwarding/traffic"
	"github.com/larder-db/larder/server/internal/limits/spool"
	"github.com/larder-db/larder/server/internal/observe/hotkeys"
	"github.com/larder-db/larder/server/internal/observe/stats"
	"github.com/larder-db/larder/server/internal/platform/workers"
	"github.com/larder-db/larder/server/internal/pubsub"
	"github.com/larder-db/larder/server/internal/scriptcache"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/session/internal/push"
	"github.com/larder-db/larder/server/session/internal/replies"
	"github.com/larder-db/larder/server/session/internal/stalemap"
	"github.com/larder-db/larder/server/session/internal/tickets"
	"github.com/larder-db/larder/server/session/internal/uplink"
	"github.com/larder-db/larder/server/transport"
)

// Host is the state that all sessions of a process share.
type Host struct {
	sharedSettings

	Started    time.Time
	Config     *config.Config
	Log        *slog.Logger
	Node       *node.Node
	Topology   node.Topology
	Table      *Table
	Net        *transport.Server
	Spool      *spool.Pool // holds large and unread replies
	Workers    *workers.Pools
	Forwarding *Forwarding // nil if commands are never forwarded
	Errors     stats.ErrorCounts
	Scripts    scriptcache.Cache
	Running    Running
	Messages   *pubsub.Hub
	Tracking   *Tracking
	Slow       stats.SlowLog
	HotKeys    hotkeys.Settings
	Accounts   *accounts.Registry
	Tokens     *tokens.Verifier // may be nil; set before clients connect
	Successor  Successor        // may be nil; set before clients connect

	LargeRequests, LargeReplies stats.SlowLog // the other logs of COMMANDLOG

	// PurgeOn runs PurgeShard on the leader of a shard. It is set before clients connect.
	PurgeOn func(shard uint32, db int, importer bool, step PurgeStep) (reply []byte, done bool)

	// Embedded is set if the server runs inside a test of package lardertest.
	Embedded *embedded.Process

	// Trace, if set, receives the executors and the kinds of wait that requests use, so that tests can prove their paths. Only
	// builds with the tag lockorder call it.
	Trace func(event string)

	QueryLimitDisconnects  atomic.Int64 // clients closed because of client-query-buffer-limit
	OutputLimitDisconnects atomic.Int64 // clients closed because they left too many replies unread

	Evicted      atomic.Int64  // clients closed because memory for unread replies was short
	LostReplies  atomic.Int64  // replies replaced by an error because the spool was full
	ReadPatience time.Duration // how long a throttled client may read nothing; set before clients connect

	audit            *accounts.Audit // accounts.Registry.Audit, which each request checks
	traffic          traffic.Recorder
	scanScopes       stalemap.ScanScopes
	lastServedSlots  atomic.Pointer[servedSlots]
	slotHistory      stalemap.History
	fieldsetMemory   tables.Meter
	lastLed          atomic.Int64  // see process.Uptime; 0 if the node has never led a shard
	retryTimeout     time.Duration // how long commands wait for a slot or a leader before they fail
	relay            *pubsub.Relay // receives messages from other nodes; may be nil
	loops            []*Loop
	monitors         push.MonitorHub
	observed         observedStats
	hasBriefJob      atomic.Bool // see replyBriefly
	events           push.Events
	syncAlways       atomic.Bool // appendfsync always
	expireDescriptor *command.Command
	expireEntry      *Entry

	settledCalls     settledCalls
	pausedNodes      atomic.Bool  // this node has sent CLIENT PAUSE to all nodes, and no CLIENT UNPAUSE since
	offLoopWrites    atomic.Int64 // see admitOffLoop
	slowScriptsUntil atomic.Int64 // process.Uptime until which scripts count as slow (loop_latency.go)
	nextProxyWarning atomic.Int64 // process.Uptime before which logProxyHeader is silent
}

// NewHost returns a Host without event loops. The caller must set Node and then call Open.
func NewHost(c *config.Config, log *slog.Logger, table *Table) *Host {
	h := &Host{Started: time.Now(), Config: c, Log: log, Table: table, Workers: workers.New(), retryTimeout: defaultRetryTimeout, ReadPatience: replies.DefaultReadTimeout}
	h.observed.init(h)
	h.Spool = spool.NewPool(c.Load().Dir)
	h.limitSpool(c.Load())
	h.Accounts = newAccounts(c, table, func() {
		log.Warn("the default user no longer has a password: every client that can connect gets its permissions")
	})
	h.expireDescriptor = command.Lookup([]byte(node.ExpireCommand))
	h.expireEntry = table.byRow[h.expireDescriptor]
	h.SetSync(c.Load().AppendFsync)
	h.ConfigureHotKeys(c.Load())
	return h
}

// SetSync applies the appendfsync policy.
func (h *Host) SetSync(policy config.Fsync) { h.syncAlways.Store(policy == config.FsyncAlways) }

// SyncsAlways reports whether every write is synced before it is acknowledged.
func (h *Host) SyncsAlways() bool { return h.syncAlways.Load() }

// Open creates a Loop for each event loop of net, which must not have been started yet.
func (h *Host) Open(net *transport.Server) {
	h.Net = net
	h.Messages = h.newHub(len(net.Loops()))
	h.events.Init(h.Messages, h.Node.Clustered)
	h.serveLedgers()
	budget := h.newReplyBudget()
	h.Tracking = newTracking(h, len(net.Loops()))
	for i, tl := range net.Loops() {
		l := &Loop{
			host: h, transport: tl, id: i,
			sessions:       map[uint64]*session{},
			discard:        &session{host: h, duties: origin.DirectDuties, inputState: inputState{closed: true}},
			loopForwarding: loopForwarding{forwarded: map[*upstream]struct{}{}},
		}
		l.uplinks = uplink.NewPool(tl, l.routeTo)
		l.parsed, l.growthByScript = make([]parsedCommand, 0, keyspace.Window), map[string]int64{}
		l.metrics.Commands, l.hotKeys = make([]stats.CommandStat, len(h.Table.Names)), hotkeys.NewCounter(&h.HotKeys, tl.Now)
		l.subscribers, l.monitors = h.Messages.Index(i), map[*session]remoteMonitors{}
		l.scriptCalls.host, l.out.Calls, l.out.Spool = h, &l.scriptCalls, h.Spool
		l.deliverMessages, l.runAfterIteration = l.subscribers.Hear, tl.RunAfterTurn
		l.tracers = l.newTracers()
		l.scheduler.Init(budget, tl.Post)
		l.timing.Init(timedLoop{l}, h.Node.Waits().NewMeter())
		l.updateShare()
		l.ticketPoller = tickets.NewPoller(h.Node.Outbox(), tl.Post)
		l.popSender = h.Node.Outbox().NewSender()
		l.deadlines.Init(tl.Post, wait.expire)
		l.poller.Init(tl.Post, func() { l.acks = nil })
		h.loops = append(h.loops, l)
	}
	h.Node.Serve(nodeSessions(h.loops))
	h.SetEvents(h.Config.Load().NotifyKeyspaceEvents)
}

// Close stops the relay, forwarding and the workers, and closes the spool. The event loops must have stopped.
func (h *Host) Close() {
	if h.relay != nil {
		h.relay.Close()
	}
	if h.Forwarding != nil {
		h.Forwarding.uplinks.Close()
	}
	h.Workers.Close()
	h.observed.close()
	h.Spool.Close()
}

// ApplyLimits applies changed limits to the spool and, asynchronously, to all sessions.
func (h *Host) ApplyLimits(v *config.Values) {
	h.limitSpool(v)
	for _, l := range h.loops {
		l.transport.Post(func() {
			for _, s := range l.sessions {
				s.limits = parserLimits(v, &s.identity)
			}
		})
	}
}

// NewSession creates the session for a new connection. It is the transport's NewHandler callback.
func (h *Host) NewSession(c *transport.Conn) transport.Handler { return h.newSession(c) }

// TurnEnd finishes an event loop iteration by proposing its batches. It is the transport's OnTurnEnd callback.
func (h *Host) TurnEnd(l *transport.Loop) { h.loops[l.ID()].endIteration() }

// Tick runs a loop's periodic work. It is the transport's OnTick callback.
func (h *Host) Tick(l *transport.Loop) { h.loops[l.ID()].tick() }

// Thresholds returns the configured size limits that determine the reply of OBJECT ENCODING.
func Thresholds(v *config.Values) command.Thresholds {
	return command.Thresholds{
		HashEntries: v.HashMaxListpackEntries, HashValue: v.HashMaxListpackValue,
		ZSetEntries: v.ZSetMaxListpackEntries, ZSetValue: v.ZSetMaxListpackValue,
		SetIntegers: v.SetMaxIntsetEntries,
	}
}
