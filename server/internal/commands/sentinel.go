package commands

import (
	"context"
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/internal/clustering/membership"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// Without cluster mode, every node acts as a Sentinel, so that Sentinel clients can discover the leader and follow
// failovers. They see one master, named by sentinel-master-name. These commands play no part in elections, which use
// Raft.

var sentinelDescriptors = []session.Descriptor{
	{
		Name: "SENTINEL", Arity: -2, Flags: command.Admin, Group: "sentinel", Since: "2.8.4", Summary: "Answers the queries of Sentinel clients.",
		Sub: []session.Descriptor{
			sentinelDescriptor("CKQUORUM", 3, "2.8.4", "Checks whether enough voters are reachable to elect a leader.", sentinelCkQuorum),
			sentinelDescriptor("CONFIG", -3, "6.2.0", "Not supported: use CONFIG instead.", sentinelUnsupported),
			sentinelDescriptor("DEBUG", -2, "7.0.0", "Not supported: Larder has no separate Sentinel processes.", sentinelUnsupported),
			sentinelDescriptor("FAILOVER", 3, "2.8.4", "Transfers the leadership to another replica.", sentinelFailover),
			sentinelDescriptor("FLUSHCONFIG", 2, "2.8.4", "Does nothing, because there is no Sentinel configuration file.", sentinelFlushConfig),
			sentinelDescriptor("GET-MASTER-ADDR-BY-NAME", 3, "2.8.4", "Returns the host and port of the master.", sentinelAddr),
			sentinelHelpDescriptor,
			sentinelDescriptor("INFO-CACHE", -3, "3.2.0", "Not supported: send INFO to each node instead.", sentinelUnsupported),
			sentinelDescriptor("IS-MASTER-DOWN-BY-ADDR", 6, "2.8.4", "Not supported: Larder elects its leaders with Raft.", sentinelUnsupported),
			sentinelDescriptor("MASTER", 3, "2.8.4", "Returns the state of the master.", sentinelMaster),
			sentinelDescriptor("MASTERS", 2, "2.8.4", "Returns a list with the state of the only master.", sentinelMasters),
			sentinelDescriptor("MONITOR", 6, "2.8.4", "Not supported: Larder has no separate Sentinel processes.", sentinelUnsupported),
			sentinelDescriptor("MYID", 2, "6.2.0", "Returns the ID of this node.", sentinelMyID),
			sentinelDescriptor("PENDING-SCRIPTS", 2, "2.8.4", "Returns an empty list, because Larder runs no notification scripts.", sentinelPendingScripts),
			sentinelDescriptor("REMOVE", 3, "2.8.4", "Not supported: Larder has no separate Sentinel processes.", sentinelUnsupported),
			sentinelDescriptor("REPLICAS", 3, "5.0.0", "Lists the replicas and their state.", sentinelReplicas),
			sentinelDescriptor("RESET", 3, "2.8.4", "Not supported: Larder has no separate Sentinel processes.", sentinelUnsupported),
			sentinelDescriptor("SENTINELS", 3, "2.8.4", "Lists the other nodes, each of which acts as a Sentinel.", sentinelSentinels),
			sentinelDescriptor("SET", -5, "2.8.4", "Not supported: Larder has no separate Sentinel processes.", sentinelUnsupported),
			sentinelDescriptor("SIMULATE-FAILURE", -3, "3.2.0", "Not supported: Larder has no separate Sentinel processes.", sentinelUnsupported),
			sentinelDescriptor("SLAVES", 3, "2.8.0", "Is an older name for REPLICAS.", sentinelReplicas),
		},
	},
}

// sentinelDescriptor returns the descriptor of a SENTINEL subcommand. Its handler replies with an error in cluster mode.
func sentinelDescriptor(name string, arity int, since, summary string, run func(session.Client, [][]byte, *resp.Writer)) session.Descriptor {
	desc := clientDescriptor(name, arity, command.Admin, since, summary, func(c session.Client, args [][]byte, w *resp.Writer) {
		if c.Host().Node.Clustered {
			w.Error("ERR SENTINEL requires cluster-enabled no: with several shards, use a client for Redis Cluster")
			return
		}
		run(c, args, w)
	})
	desc.Group = "sentinel"
	if name != "FAILOVER" { // the others only report, or do nothing
		desc.Flags |= command.Tells
	}
	return desc
}

var sentinelHelpDescriptor = session.Descriptor{
	Name: "HELP", Arity: 2, Flags: command.Loading | command.Stale, Group: "sentinel", Since: "6.2.0", Summary: "Lists the subcommands.",
	Run: func(_ session.Client, _ [][]byte, w *resp.Writer) {
		writeHelp(w, "SENTINEL",
			"CKQUORUM <master-name>",
			"    Checks whether enough voters are reachable to elect a leader.",
			"FAILOVER <master-name>",
			"    Transfers the leadership to another replica.",
			"GET-MASTER-ADDR-BY-NAME <master-name>",
			"    Returns the host and port of the master.",
			"MASTER <master-name>",
			"    Returns the state of the master.",
			"MASTERS",
			"    Returns a list with the state of the only master.",
			"MYID",
			"    Returns the ID of this node.",
			"REPLICAS <master-name>",
			"    Lists the replicas and their state.",
			"SENTINELS <master-name>",
			"    Lists the other nodes, each of which acts as a Sentinel.")
	},
}

// sentinelUnsupported is the handler of subcommands that have no equivalent in Larder.
func sentinelUnsupported(_ session.Client, args [][]byte, w *resp.Writer) {
	w.Error("ERR SENTINEL " + strings.ToUpper(string(resp.Shortened(args[1], resp.ShownBytes))) + " is not supported, because Larder's nodes elect their leader with Raft: see larder cluster status")
}

func sentinelFlushConfig(_ session.Client, _ [][]byte, w *resp.Writer) { w.Simple(reply.OK) }

func sentinelPendingScripts(_ session.Client, _ [][]byte, w *resp.Writer) { w.Array(0) }

func sentinelMyID(c session.Client, _ [][]byte, w *resp.Writer) {
	w.BulkString(c.Host().Topology.Map().Self)
}

const noSuchMaster = "ERR No such master with that name"

// isMasterName reports whether name is the configured sentinel-master-name.
func isMasterName(h *session.Host, name []byte) bool {
	return string(name) == h.Config.Load().Cluster.SentinelMasterName
}

// sentinelView returns the cluster map, its main shard and that shard's last known leader. ok is false if no leader is
// known yet.
func sentinelView(c session.Client) (m *membership.ClusterMap, shard *membership.ClusterShard, leader *membership.ClusterNode, ok bool) {
	m = c.Host().Topology.Map()
	if len(m.Shards) == 0 {
		return m, nil, nil, false
	}
	shard = m.Main()
	leader = m.Node(shard.Leader)
	return m, shard, leader, leader != nil
}

// sentinelAddr implements SENTINEL GET-MASTER-ADDR-BY-NAME.
func sentinelAddr(c session.Client, args [][]byte, w *resp.Writer) {
	_, _, leader, ok := sentinelView(c)
	if !ok || !isMasterName(c.Host(), args[2]) {
		w.NullArray()
		return
	}
	w.Array(2)
	w.BulkString(leader.Host)
	w.BulkString(strconv.Itoa(leader.ClientPort(c.IsSecure())))
}

func sentinelMaster(c session.Client, args [][]byte, w *resp.Writer) {
	m, shard, leader, ok := sentinelView(c)
	if !ok || !isMasterName(c.Host(), args[2]) {
		w.Error(noSuchMaster)
		return
	}
	describeMaster(c, w, m, shard, leader)
}

func sentinelMasters(c session.Client, _ [][]byte, w *resp.Writer) {
	m, shard, leader, ok := sentinelView(c)
	if !ok {
		w.Array(0)
		return
	}
	w.Array(1)
	describeMaster(c, w, m, shard, leader)
}

// sentinelFields holds alternating field names and values, which is how Sentinel describes a server.
type sentinelFields []string

func (t *sentinelFields) add(name, value string) { *t = append(*t, name, value) }

func (t sentinelFields) write(w *resp.Writer) {
	w.Map(len(t) / 2)
	for _, s := range t {
		w.BulkString(s)
	}
}

// commonSentinelFields returns the fields that Sentinel reports for every kind of server. kind is "master", "slave" or
// "sentinel". If reached is false, the server is reported as down.
func commonSentinelFields(c session.Client, n *membership.ClusterNode, name, kind string, reached bool) (t sentinelFields) {
	flags, down := kind, "0"
	if !reached {
		flags, down = "s_down,"+kind, "1000"
	}
	t.add("name", name)
	t.add("ip", n.Host)
	port := n.ClientPort(c.IsSecure())
	if kind == "sentinel" {
		port = sentinelPortOf(c, n)
	}
	t.add("port", strconv.Itoa(port))
	t.add("runid", n.ID)
	t.add("flags", flags)
	t.add("link-pending-commands", "0")
	t.add("link-refcount", "1")
	t.add("last-ping-sent", "0")
	t.add("last-ok-ping-reply", down)
	t.add("last-ping-reply", down)
	if !reached {
		t.add("s-down-time", down)
	}
	t.add("down-after-milliseconds", "1000")
	return t
}

// describeMaster writes the leader's entry for SENTINEL MASTER and MASTERS.
func describeMaster(c session.Client, w *resp.Writer, m *membership.ClusterMap, shard *membership.ClusterShard, leader *membership.ClusterNode) {
	t := commonSentinelFields(c, leader, c.Host().Config.Load().Cluster.SentinelMasterName, "master", shard.Led)
	t.add("info-refresh", "0")
	t.add("role-reported", "master")
	t.add("role-reported-time", "0")
	t.add("config-epoch", strconv.FormatUint(shard.Term, 10))
	t.add("num-slaves", strconv.Itoa(len(m.Members(shard))-1))
	t.add("num-other-sentinels", strconv.Itoa(len(m.Others())))
	t.add("quorum", strconv.Itoa(shard.Voters/2+1))
	t.add("failover-timeout", "180000")
	t.add("parallel-syncs", "1")
	t.write(w)
}

func sentinelReplicas(c session.Client, args [][]byte, w *resp.Writer) {
	m, shard, leader, ok := sentinelView(c)
	if !ok || !isMasterName(c.Host(), args[2]) {
		w.Error(noSuchMaster)
		return
	}
	followers := m.Members(shard)[1:]
	p := c.Host().Topology.Progress(shard.ID)
	w.Array(len(followers))
	for _, n := range followers {
		port := n.ClientPort(c.IsSecure())
		t := commonSentinelFields(c, n, membership.HostPort(n.Host, port), "slave", !n.Down)
		link := "ok"
		if n.Down || !shard.Led {
			link = "err"
		}
		t.add("info-refresh", "0")
		t.add("role-reported", "slave")
		t.add("role-reported-time", "0")
		t.add("master-link-down-time", "0")
		t.add("master-link-status", link)
		t.add("master-host", leader.Host)
		t.add("master-port", strconv.Itoa(leader.ClientPort(c.IsSecure())))
		t.add("slave-priority", "100")
		t.add("slave-repl-offset", strconv.FormatUint(p.Of(n.ID, m.Self), 10))
		t.add("replica-announced", "1")
		t.write(w)
	}
}

func sentinelSentinels(c session.Client, args [][]byte, w *resp.Writer) {
	m, _, _, ok := sentinelView(c)
	if !ok || !isMasterName(c.Host(), args[2]) {
		w.Error(noSuchMaster)
		return
	}
	others := m.Others()
	w.Array(len(others))
	for _, n := range others {
		t := commonSentinelFields(c, n, n.ID, "sentinel", !n.Down)
		t.add("last-hello-message", "0")
		t.add("voted-leader", "?")
		t.add("voted-leader-epoch", "0")
		t.write(w)
	}
}

// sentinelCkQuorum implements SENTINEL CKQUORUM: it checks whether a majority of the shard's voters is reachable.
func sentinelCkQuorum(c session.Client, args [][]byte, w *resp.Writer) {
	m, shard, _, ok := sentinelView(c)
	if !ok || !isMasterName(c.Host(), args[2]) {
		w.Error(noSuchMaster)
		return
	}
	usable := 0
	for _, id := range shard.Replicas[:shard.Voters] {
		if n := m.Node(id); n != nil && !n.Down {
			usable++
		}
	}
	if usable < shard.Voters/2+1 {
		w.Error("NOQUORUM " + strconv.Itoa(usable) + " usable Sentinels. Not enough available Sentinels to reach the specified quorum for this master. Not enough available Sentinels to reach the majority and authorize a failover")
		return
	}
	w.Simple("OK " + strconv.Itoa(usable) + " usable Sentinels. Quorum and failover authorization can be reached")
}

func sentinelFailover(c session.Client, args [][]byte, w *resp.Writer) {
	srv := c.Host()
	_, shard, _, ok := sentinelView(c)
	switch {
	case !ok || !isMasterName(srv, args[2]):
		w.Error(noSuchMaster)
		return
	case shard.Voters < 2: // there is no other voter
		w.Error("NOGOODSLAVE No suitable replica to promote")
		return
	}
	var err error
	c.Work(func() {
		ctx, cancel := context.WithTimeout(context.Background(), membership.TransferPatience)
		defer cancel()
		err = srv.Topology.Transfer(ctx, shard.ID, "")
	}, func(w *resp.Writer) {
		if err != nil {
			w.Error("ERR the leadership could not be transferred: " + err.Error())
			return
		}
		w.Simple(reply.OK)
	})
}
