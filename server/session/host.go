package session

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/hotkeys"
	"github.com/larder-db/larder/server/internal/spool"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/pubsub"
	"github.com/larder-db/larder/server/transport"
)

// Host is what the sessions of a process share: what they serve, and how they reach each other.
type Host struct {
	Started    time.Time
	Config     *config.Config
	Log        *slog.Logger
	Node       *node.Node
	Topology   node.Topology
	Table      *Table
	Net        *transport.Server
	Spool      *spool.Pool // keeps large and unread replies
	Workers    *Workers
	Forwarding *Forwarding // nil: every command is for this node
	Errors     ErrorCounts
	Scripts    Scripts
	Running    Running
	Messages   *pubsub.Hub
	Tracking   *Tracking
	Slow       SlowLog
	HotKeys    hotkeys.Settings
	Accounts   *Accounts
	Successor  Successor // nil: there is none; set before there are clients

	QueryLimitDisconnects  atomic.Int64 // clients closed because of client-query-buffer-limit
	OutputLimitDisconnects atomic.Int64 // clients closed because they left too many replies unread

	Evicted      atomic.Int64  // clients that were closed since memory for unread replies was short
	LostReplies  atomic.Int64  // replies that were replaced by an error since the spool was full
	ReadPatience time.Duration // how long a client may read nothing then; set before there are clients

	audit       *Audit        // nil: nothing is written down; set before there are clients
	patience    time.Duration // how long commands wait for a slot or a leader before clients are told
	relay       *pubsub.Relay // nil: no messages come from other nodes
	loops       []*Loop
	monitors    monitors
	events      atomic.Uint32 // notify-keyspace-events
	always      atomic.Bool   // every write is synced before it is acknowledged
	expireRow   *command.Command
	expireEntry *Entry
}

// NewHost is a host without clients. Its node is set before Open.
func NewHost(c *config.Config, log *slog.Logger, table *Table) *Host {
	h := &Host{Started: time.Now(), Config: c, Log: log, Table: table, Workers: NewWorkers(), patience: patience, ReadPatience: readPatience}
	h.Spool = spool.NewPool(c.Load().Dir)
	h.limitSpool(c.Load())
	h.Accounts = newAccounts(table, c.Load().RequirePass)
	h.expireRow = command.Lookup([]byte(node.ExpireCommand))
	h.expireEntry = table.byRow[h.expireRow]
	h.SetSync(c.Load().AppendFsync)
	h.ConfigureHotKeys(c.Load())
	return h
}

// SetSync says when writes are synced.
func (h *Host) SetSync(policy config.Fsync) { h.always.Store(policy == config.FsyncAlways) }

// SyncsAlways says whether every write is synced before it is acknowledged.
func (h *Host) SyncsAlways() bool { return h.always.Load() }

// Open makes the host's loops, one for each of the network's, which has not been started.
func (h *Host) Open(net *transport.Server) {
	h.Net = net
	h.Messages = h.newHub(len(net.Loops()))
	h.Tracking = newTracking(h, len(net.Loops()))
	for i, tl := range net.Loops() {
		l := &Loop{
			host: h, transport: tl, id: i,
			sessions:  map[uint64]*session{},
			discard:   &session{host: h, inputState: inputState{closed: true}},
			forwarded: map[*session]struct{}{},
		}
		l.run, l.grown, l.withoutLeader = make([]parsedCommand, 0, keyspace.Window), map[string]int64{}, map[uint32]withoutLeader{}
		l.stats, l.hotKeys = make([]CommandStat, len(h.Table.Names)), hotkeys.NewCounter(&h.HotKeys, tl.Now)
		l.subscribers, l.easyUnread, l.monitors = h.Messages.Index(i), turnOutput, map[*session]struct{}{}
		l.scripts.host, l.out.Calls, l.out.Spool = h, &l.scripts, h.Spool
		l.deliverMessages = l.subscribers.Hear
		l.invalidate, l.resumeSessions = l.sendInvalidations, l.nextShare
		h.loops = append(h.loops, l)
	}
	h.Node.Serve(nodeSessions(h.loops))
	h.SetEvents(h.Config.Load().NotifyKeyspaceEvents)
}

// Close ends what sessions have begun. The loops have stopped.
func (h *Host) Close() {
	if h.relay != nil {
		h.relay.Close()
	}
	if h.Forwarding != nil {
		h.Forwarding.close()
	}
	h.Workers.Close()
	h.Spool.Close()
}

// ApplyLimits has all sessions go by a changed configuration.
func (h *Host) ApplyLimits(v *config.Values) {
	h.limitSpool(v)
	for _, l := range h.loops {
		l.transport.Post(func() {
			for _, s := range l.sessions {
				s.applyLimits(v)
			}
		})
	}
}

// NewSession is the network's NewHandler.
func (h *Host) NewSession(c *transport.Conn) transport.Handler { return h.newSession(c) }

// TurnEnd is the network's OnTurnEnd.
func (h *Host) TurnEnd(l *transport.Loop) { h.loops[l.ID()].turnEnd() }

// Tick is the network's OnTick.
func (h *Host) Tick(l *transport.Loop) { h.loops[l.ID()].tick() }

// Thresholds are what OBJECT ENCODING goes by.
func Thresholds(v *config.Values) command.Thresholds {
	return command.Thresholds{
		HashEntries: v.HashMaxListpackEntries, HashValue: v.HashMaxListpackValue,
		ZSetEntries: v.ZSetMaxListpackEntries, ZSetValue: v.ZSetMaxListpackValue,
		SetIntegers: v.SetMaxIntsetEntries,
	}
}
