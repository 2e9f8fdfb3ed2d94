package commands

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/server/internal/clustering/membership"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

func (p *Process) replicationDescriptors() []session.Descriptor {
	return []session.Descriptor{
		{Name: "ROLE", Arity: 1, Flags: command.NoScript | command.Loading | command.Stale | command.Fast | command.Tells, Group: "server", Since: "2.8.12", Extra: "admin dangerous",
			Summary: "Returns this node's replication role, with its master or its replicas.", Run: p.role, Anytime: true},
		{Name: "REPLICAOF", Arity: 3, Flags: adminFlags | command.Stale | command.NoAsyncLoading, Group: "server", Since: "5.0.0",
			Summary: "Replicates from a running Redis server, or takes over from it with NO ONE.", Run: replicaOf},
		{Name: "SLAVEOF", Arity: 3, Flags: adminFlags | command.Stale | command.NoAsyncLoading, Group: "server", Since: "1.0.0",
			Summary: "Is an older name for REPLICAOF.", Run: replicaOf},
		{Name: "FAILOVER", Arity: -1, Flags: adminFlags | command.Stale, Group: "server", Since: "6.2.0",
			Summary: "Transfers the leadership to another replica.", Run: p.failoverCommand},
	}
}

// role implements ROLE. Redis has one role per server, so the reply describes the shard that represents this node.
func (p *Process) role(c session.Client, _ [][]byte, w *resp.Writer) {
	if c.Port() == session.SentinelPort {
		writeSentinelRole(c, w)
		return
	}
	m := c.Host().Topology.Map()
	own, leads := roleShard(c.Host(), m)
	if own == nil || c.Port() == session.PrimaryPort {
		w.Array(3)
		w.BulkString("master")
		w.Int(0)
		w.Array(0)
		return
	}
	if old := currentImportSource(c.Host()); leads && old != nil {
		old.writeRole(w)
		return
	}
	progress := c.Host().Topology.Progress(own.ID)
	if !leads {
		state := "connected"
		if !own.Led {
			state = "connect"
		}
		host, port := m.LeaderAddr(own, c.IsSecure())
		w.Array(5)
		w.BulkString("slave")
		w.BulkString(host)
		w.Int(int64(port))
		w.BulkString(state)
		w.Int(progress.Offset())
		return
	}
	list, redis := progress.Online(m), p.replicas.states(time.Now())
	online := slices.DeleteFunc(redis.list, func(r replicaState) bool { return r.state != onlineState })
	w.Array(3)
	w.BulkString("master")
	w.Int(redis.reportedOffset(progress, progress.Offset()))
	w.Array(len(list) + len(online))
	for _, r := range list {
		n := m.Node(r.Node)
		w.Array(3)
		w.BulkString(n.Host)
		w.BulkString(fmt.Sprint(n.ClientPort(c.IsSecure())))
		w.BulkString(fmt.Sprint(redis.reportedOffset(progress, int64(r.Held))))
	}
	for _, r := range online {
		w.Array(3)
		w.BulkString(r.host)
		w.BulkString(fmt.Sprint(r.port))
		w.BulkString(fmt.Sprint(r.offset))
	}
}

// secondsSinceLeaderContact returns how long ago the local replica of a shard last heard from a leader, or -1 if it
// never has.
func (f *infoSnapshot) secondsSinceLeaderContact(shard uint32) int64 {
	for i := range f.shards() {
		if r := &f.shards()[i].Raft; f.shards()[i].ID == shard && !r.Heard.IsZero() {
			return max(seconds(f.now.Sub(r.Heard)), 0)
		}
	}
	return -1
}

// infoReplication writes the Replication section, for the shard that represents this node.
func infoReplication(f *infoSnapshot, b *infoText) {
	srv := f.host
	m := srv.Topology.Map()
	own, leads := roleShard(srv, m)
	if own == nil {
		own, leads = &membership.ClusterShard{}, true
	}
	p := srv.Topology.Progress(own.ID)
	var followers []membership.ReplicaProgress
	old := currentImportSource(srv)
	primary := f.viewer.port == session.PrimaryPort
	if leads && !primary {
		followers = p.Online(m)
	}
	switch {
	case primary:
		b.text("role", "master")
	case leads && old != nil:
		old.writeInfo(f, b)
	case leads:
		b.text("role", "master")
	default:
		b.text("role", "slave")
		host, port := m.LeaderAddr(own, false)
		b.text("master_host", host)
		b.int("master_port", int64(port))
		silent := f.secondsSinceLeaderContact(own.ID)
		link, last := "up", max(silent, 0)
		if !own.Led {
			link, last = "down", -1
		}
		b.text("master_link_status", link)
		b.int("master_last_io_seconds_ago", last)
		b.int("master_sync_in_progress", 0)
		b.int("slave_read_repl_offset", p.Offset())
		b.int("slave_repl_offset", p.Offset())
		if !own.Led {
			b.int("master_link_down_since_seconds", silent)
		}
		b.int("slave_priority", 100)
		b.int("slave_read_only", 1)
		b.int("replica_announced", 1)
	}
	redis := f.process.replicas.states(f.now)
	list := make([]replicaState, 0, len(followers)+len(redis.list))
	for _, r := range followers {
		n := m.Node(r.Node)
		list = append(list, replicaState{n.Host, n.ClientPort(false), onlineState, redis.reportedOffset(p, int64(r.Held)), seconds(r.Behind)})
	}
	if !primary {
		list = append(list, redis.list...)
	}
	b.int("connected_slaves", int64(len(list)))
	for i, r := range list {
		fmt.Fprintf(b, "slave%d:ip=%s,port=%d,state=%s,offset=%d,lag=%d\r\n", i, r.host, r.port, r.state, r.offset, r.lag)
	}
	state := "no-failover"
	if f.process.failover.running.Load() {
		state = "failover-in-progress"
	}
	b.text("master_failover_state", state)
	b.text("master_replid", cmp.Or(redis.id, m.Identity(own)))
	b.text("master_replid2", strings.Repeat("0", 40))
	b.int("master_repl_offset", redis.reportedOffset(p, p.Offset()))
	b.int("second_repl_offset", -1)
	b.int("repl_backlog_active", 0)
	b.int("repl_backlog_size", 0)
	b.int("repl_backlog_first_byte_offset", 0)
	b.int("repl_backlog_histlen", 0)
	writeClaims(srv, b)
}

// failoverState tracks the running FAILOVER, so that it can be reported and aborted.
type failoverState struct {
	running atomic.Bool
	cancel  atomic.Pointer[context.CancelFunc]
}

// failoverOptions holds the options of FAILOVER.
type failoverOptions struct {
	host    string
	port    int64
	to      bool
	force   bool
	timeout time.Duration
}

// parse sets the options from args. If they are invalid, it writes an error and returns false.
func (o *failoverOptions) parse(args [][]byte, w *resp.Writer) bool {
	for i := 0; i < len(args); i++ {
		switch left := len(args) - i - 1; {
		case resp.IsWord(args[i], "TIMEOUT") && left >= 1 && o.timeout == 0:
			n, ok := value.ParseInt(args[i+1])
			switch {
			case !ok:
				w.Error(reply.NotInteger)
				return false
			case n <= 0:
				w.Error("ERR FAILOVER timeout must be greater than 0")
				return false
			}
			o.timeout = time.Duration(min(n, maxTimeoutMillis)) * time.Millisecond
			i++
		case resp.IsWord(args[i], "TO") && left >= 2 && !o.to:
			port, ok := value.ParseInt(args[i+2])
			if !ok {
				w.Error(reply.NotInteger)
				return false
			}
			o.to, o.host, o.port = true, string(args[i+1]), port
			i += 2
		case resp.IsWord(args[i], "FORCE") && !o.force:
			o.force = true
		default:
			w.Error(reply.Syntax)
			return false
		}
	}
	return true
}

// failoverCommand implements FAILOVER: it transfers the leadership to the given replica, or to any suitable one. As in
// Redis, it replies OK immediately, and INFO and ROLE show the outcome. FORCE has no effect, because a replica that
// lacks acknowledged writes never becomes the leader.
func (p *Process) failoverCommand(c session.Client, args [][]byte, w *resp.Writer) {
	srv := c.Host()
	if srv.Node.Clustered {
		w.Error("ERR FAILOVER not allowed in cluster mode. Use CLUSTER FAILOVER command instead.")
		return
	}
	if len(args) == 2 && resp.IsWord(args[1], "ABORT") {
		cancel := p.failover.cancel.Load()
		if !p.failover.running.Load() || cancel == nil {
			w.Error("ERR No failover in progress.")
			return
		}
		(*cancel)()
		w.Simple(reply.OK)
		return
	}
	var o failoverOptions
	if !o.parse(args[1:], w) {
		return
	}
	m := srv.Topology.Map()
	own, leads := roleShard(srv, m)
	progress := membership.ShardProgress{}
	if own != nil {
		progress = srv.Topology.Progress(own.ID)
	}
	target, there := "", false
	able := progress.Able(m)
	for _, r := range able {
		if n := m.Node(r.Node); o.to && n.Host == o.host && (o.port == int64(n.Port) || o.port == int64(n.TLSPort)) {
			target, there = n.ID, true
		}
	}
	switch {
	case p.failover.running.Load():
		w.Error("ERR FAILOVER already in progress.")
	case !leads:
		w.Error("ERR FAILOVER is not valid when server is a replica.")
	case len(able) == 0:
		w.Error("ERR FAILOVER requires connected replicas.")
	case o.force && (o.timeout == 0 || !o.to):
		w.Error("ERR FAILOVER with force option requires both a timeout and target HOST and IP.")
	case o.to && !there:
		w.Error("ERR FAILOVER target HOST and PORT is not a replica.")
	default:
		p.startFailover(srv, own.ID, target, o.timeout)
		w.Simple(reply.OK)
	}
}

// startFailover starts transferring a shard's leadership in the background, unless a FAILOVER is already running. An
// empty to selects any suitable replica, and a zero timeout the default. The outcome is only logged.
func (p *Process) startFailover(h *session.Host, shard uint32, to string, timeout time.Duration) {
	if !p.failover.running.CompareAndSwap(false, true) {
		return // a concurrent FAILOVER on another loop has just started
	}
	if timeout == 0 {
		timeout = membership.TransferPatience
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	p.failover.cancel.Store(&cancel)
	h.Workers.Run(func() {
		defer p.failover.running.Store(false)
		defer cancel()
		if err := h.Topology.Transfer(ctx, shard, to); err != nil {
			h.Log.Warn("FAILOVER failed", "shard", shard, "to", to, "error", err)
			return
		}
		h.Log.Info("FAILOVER completed", "shard", shard, "to", to)
	})
}
