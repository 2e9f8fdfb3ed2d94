package commands

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/server/internal/clustering/membership"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// Flags of the CLUSTER subcommands.
const (
	clusterAdmin  = command.Admin | command.Stale
	clusterChange = clusterAdmin | command.NoAsyncLoading
)

const tipNondeterministic = "nondeterministic_output"

var clusterDescriptors = []session.Descriptor{
	{
		Name: "CLUSTER", Arity: -2, Group: "cluster", Since: "3.0.0", Summary: "Inspects and manages the cluster.",
		Sub: []session.Descriptor{
			clusterDescriptor("ADDSLOTS", -3, clusterChange, "3.0.0", "Not supported: use the larder cluster command instead.", clusterUnsupported("migrate-slots")),
			clusterDescriptor("ADDSLOTSRANGE", -4, clusterChange, "7.0.0", "Not supported: use the larder cluster command instead.", clusterUnsupported("migrate-slots")),
			clusterDescriptor("BUMPEPOCH", 2, clusterChange, "3.0.0", "Not supported: use the larder cluster command instead.", clusterUnsupported("status"), tipNondeterministic),
			clusterDescriptor("COUNT-FAILURE-REPORTS", 3, clusterAdmin|command.Tells, "3.0.0", "Returns 1 if this node considers the given node down, and 0 otherwise.", clusterFailureReports, tipNondeterministic),
			clusterDescriptor("COUNTKEYSINSLOT", 3, command.Stale|command.Tells, "3.0.0", "Returns the number of keys that this node has in a hash slot.", clusterCountKeys),
			clusterDescriptor("DELSLOTS", -3, clusterChange, "3.0.0", "Not supported: use the larder cluster command instead.", clusterUnsupported("migrate-slots")),
			clusterDescriptor("DELSLOTSRANGE", -4, clusterChange, "7.0.0", "Not supported: use the larder cluster command instead.", clusterUnsupported("migrate-slots")),
			clusterDescriptor("FAILOVER", -2, clusterChange, "3.0.0", "Makes this replica the leader of its shard.", clusterFailover),
			clusterDescriptor("FLUSHSLOTS", 2, clusterChange, "3.0.0", "Not supported: use the larder cluster command instead.", clusterUnsupported("migrate-slots")),
			clusterDescriptor("FORGET", 3, clusterChange, "3.0.0", "Not supported: use the larder cluster command instead.", clusterUnsupported("remove")),
			clusterDescriptor("GETKEYSINSLOT", 4, command.Stale|command.Tells, "3.0.0", "Lists keys that this node has in a hash slot.", clusterGetKeys, tipNondeterministic),
			clusterDescriptor("HELP", 2, command.Loading|command.Stale, "5.0.0", "Lists the subcommands.", clusterHelp),
			clusterDescriptor("INFO", 2, command.Stale|command.Tells, "3.0.0", "Returns the state of the cluster and its slot coverage.", clusterInfo, tipNondeterministic),
			clusterDescriptor("KEYSLOT", 3, command.Stale|command.Tells, "3.0.0", "Returns the hash slot of a key.", clusterKeySlot),
			clusterDescriptor("LINKS", 2, command.Stale|command.Tells, "7.0.0", "Lists the links between this node and the other nodes.", clusterLinks, tipNondeterministic),
			clusterDescriptor("MEET", -4, clusterChange, "3.0.0", "Not supported: use the larder cluster command instead.", clusterUnsupported("add")),
			clusterDescriptor("MIGRATION", -2, clusterChange, "8.4.0", "Not supported: use the larder cluster command instead.", clusterUnsupported("migrate-slots")),
			clusterDescriptor("MYID", 2, command.Stale|command.Tells, "3.0.0", "Returns the ID of this node.", clusterMyID),
			clusterDescriptor("MYSHARDID", 2, command.Stale|command.Tells, "7.2.0", "Returns the ID of this node's shard.", clusterMyShardID, tipNondeterministic),
			clusterDescriptor("NODES", 2, command.Stale|command.Tells, "3.0.0", "Lists the nodes with their addresses, roles and hash slots.", clusterNodes, tipNondeterministic),
			clusterDescriptor("REPLICAS", 3, clusterAdmin|command.Tells, "5.0.0", "Lists the replicas of a master.", clusterReplicas, tipNondeterministic),
			clusterDescriptor("REPLICATE", 3, clusterChange, "3.0.0", "Not supported: use the larder cluster command instead.", clusterUnsupported("move-shard")),
			clusterDescriptor("RESET", -2, clusterAdmin|command.NoScript, "3.0.0", "Not supported: use the larder cluster command instead.", clusterUnsupported("remove")),
			clusterDescriptor("SAVECONFIG", 2, clusterChange, "3.0.0", "Does nothing, because the cluster metadata is always persisted.", clusterSaveConfig),
			clusterDescriptor("SET-CONFIG-EPOCH", 3, clusterChange, "3.0.0", "Not supported: use the larder cluster command instead.", clusterUnsupported("status")),
			clusterDescriptor("SETSLOT", -4, clusterChange, "3.0.0", "Not supported: use the larder cluster command instead.", clusterUnsupported("migrate-slots")),
			clusterDescriptor("SHARDS", 2, command.Stale|command.Tells, "7.0.0", "Lists the shards with their hash slots and nodes.", clusterShards, tipNondeterministic),
			clusterDescriptor("SLAVES", 3, clusterAdmin|command.Tells, "3.0.0", "Is an older name for REPLICAS.", clusterReplicas, tipNondeterministic),
			clusterDescriptor("SLOT-STATS", -4, command.Loading|command.Stale|command.Tells, "8.2.0", "Returns the number of keys, and optionally the size and the load, of the hash slots that this node serves.", clusterSlotStats, tipNondeterministic, "request_policy:all_shards"),
			clusterDescriptor("SLOTS", 2, command.Stale|command.Tells, "3.0.0", "Lists the hash slot ranges and the nodes that serve them.", clusterSlots, tipNondeterministic),
		},
	},
}

// clusterDescriptor returns the descriptor of a CLUSTER subcommand. Its handler replies with an error unless cluster mode is
// on.
func clusterDescriptor(name string, arity int, flags command.Flags, since, summary string, run func(session.Client, [][]byte, *resp.Writer), tips ...string) session.Descriptor {
	desc := clientDescriptor(name, arity, flags, since, summary, func(c session.Client, args [][]byte, w *resp.Writer) {
		if !c.Host().Node.Clustered {
			w.Error(session.NoCluster)
			return
		}
		run(c, args, w)
	}, tips...)
	desc.Group = "cluster"
	return desc
}

// clusterUnsupported returns a handler for subcommands that edit the topology of a Redis Cluster manually. Its error
// refers to the given subcommand of "larder cluster".
func clusterUnsupported(tool string) func(session.Client, [][]byte, *resp.Writer) {
	return func(_ session.Client, args [][]byte, w *resp.Writer) {
		w.Error("ERR CLUSTER " + strings.ToUpper(string(resp.Shortened(args[1], resp.ShownBytes))) +
			" is not supported, because Larder keeps its topology in the cluster metadata: see larder cluster " + tool)
	}
}

func clusterHelp(_ session.Client, _ [][]byte, w *resp.Writer) {
	writeHelp(w, "CLUSTER",
		"COUNT-FAILURE-REPORTS <node-id>",
		"    Returns 1 if this node considers the given node down, and 0 otherwise.",
		"COUNTKEYSINSLOT <slot>",
		"    Returns the number of keys that this node has in a hash slot.",
		"FAILOVER [FORCE|TAKEOVER]",
		"    Makes this replica the leader of its shard.",
		"GETKEYSINSLOT <slot> <count>",
		"    Lists keys that this node has in a hash slot.",
		"INFO",
		"    Returns the state of the cluster and its slot coverage.",
		"KEYSLOT <key>",
		"    Returns the hash slot of a key.",
		"LINKS",
		"    Lists the links between this node and the other nodes.",
		"MYID",
		"    Returns the ID of this node.",
		"MYSHARDID",
		"    Returns the ID of this node's shard.",
		"NODES",
		"    Lists the nodes, one per line:",
		"    <id> <ip:port@peer-port> <flags> <leader> <pings> <pongs> <epoch> <link> <slot> ...",
		"REPLICAS <node-id>",
		"    Lists the replicas of a master.",
		"SHARDS",
		"    Lists the shards with their hash slots and nodes.",
		"SLOT-STATS (SLOTSRANGE <first> <last> | ORDERBY <metric> [LIMIT <count>] [ASC|DESC])",
		"    Returns statistics for the hash slots that this node serves.",
		"SLOTS",
		"    Lists the hash slot ranges: first slot, last slot, master, replicas.")
}

func clusterKeySlot(_ session.Client, args [][]byte, w *resp.Writer) {
	w.Int(int64(keyspace.Slot(args[2])))
}

func clusterMyID(c session.Client, _ [][]byte, w *resp.Writer) {
	w.BulkString(c.Host().Topology.Map().Self)
}

func clusterMyShardID(c session.Client, _ [][]byte, w *resp.Writer) {
	m := c.Host().Topology.Map()
	own, _ := m.Own()
	if own == nil { // Redis has no equivalent of a node without a shard
		w.BulkString(m.Self)
		return
	}
	if master := m.ShardOf(own.Leader); master != nil { // a replica reports its master's shard ID
		own = master
	}
	w.BulkString(m.Identity(own))
}

func clusterSaveConfig(_ session.Client, _ [][]byte, w *resp.Writer) { w.Simple(reply.OK) }

// clusterFailureReports implements CLUSTER COUNT-FAILURE-REPORTS.
func clusterFailureReports(c session.Client, args [][]byte, w *resp.Writer) {
	n := c.Host().Topology.Map().Node(string(args[2]))
	switch {
	case n == nil:
		w.Error(unknownNode(args[2]))
	case n.Down:
		w.Int(1)
	default:
		w.Int(0)
	}
}

// unknownNode returns the error text for a node ID that is not in the cluster.
func unknownNode(id []byte) string {
	return "ERR Unknown node " + string(resp.Shortened(id, resp.ShownBytes))
}

func clusterInfo(c session.Client, _ [][]byte, w *resp.Writer) {
	w.Verbatim("txt", clusterInfoText(c.Host(), c.Host().Config.Load().Cluster.RequireFullCoverage))
}

// clusterInfoText returns the text of CLUSTER INFO. Without requireFullCoverage, one served slot makes the state ok.
func clusterInfoText(h *session.Host, requireFullCoverage bool) string {
	m := h.Topology.Map()
	assigned, failed, leaders := m.Sum()
	var b infoText
	state := "ok"
	if served := assigned - failed; served == 0 || requireFullCoverage && served < front.Slots {
		state = "fail"
	}
	b.text("cluster_state", state)
	b.int("cluster_slots_assigned", int64(assigned))
	b.int("cluster_slots_ok", int64(assigned-failed))
	b.int("cluster_slots_pfail", 0)
	b.int("cluster_slots_fail", int64(failed))
	b.int("cluster_known_nodes", int64(len(m.Nodes)))
	b.int("cluster_size", int64(leaders))
	b.int("cluster_current_epoch", int64(m.Epoch))
	b.int("cluster_my_epoch", int64(m.Epoch))
	b.int("cluster_stats_messages_sent", 0)
	b.int("cluster_stats_messages_received", 0)
	b.int("total_cluster_links_buffer_limit_exceeded", 0)
	return b.String()
}

func clusterNodes(c session.Client, _ [][]byte, w *resp.Writer) {
	c.NoteSlotMapRead()
	m := c.ClusterMap()
	roles := m.Roles()
	var text strings.Builder
	for i := range m.Nodes {
		describeNode(m, roles, &text, &m.Nodes[i], c.IsSecure())
		text.WriteByte('\n')
	}
	w.Verbatim("txt", text.String())
}

// describeNode writes the CLUSTER NODES line of n, without a line break. secure selects the TLS port.
func describeNode(m *membership.ClusterMap, roles membership.Roles, text *strings.Builder, n *membership.ClusterNode, secure bool) {
	own := roles.Shard(n.ID)
	var flags []string
	if n.ID == m.Self {
		flags = append(flags, "myself")
	}
	leader, epoch := "-", m.Epoch
	switch {
	case own == nil || own.Leader == "" || m.LeaderOf(own) == n.ID:
		flags = append(flags, "master")
	default:
		flags = append(flags, "slave")
		leader = cmp.Or(m.LeaderOf(own), leader)
	}
	link := "connected"
	if n.Down {
		flags = append(flags, "fail")
		link = "disconnected"
	}
	fmt.Fprintf(text, "%s %s:%d@%d", n.ID, n.Host, n.ClientPort(secure), n.PeerPort)
	fmt.Fprintf(text, " %s %s 0 0 %d %s", strings.Join(flags, ","), leader, epoch, link)
	for i := range m.Shards {
		if m.LeaderOf(&m.Shards[i]) != n.ID {
			continue
		}
		for _, r := range m.Shards[i].Slots {
			if r.From == r.To {
				fmt.Fprintf(text, " %d", r.From)
			} else {
				fmt.Fprintf(text, " %d-%d", r.From, r.To)
			}
		}
	}
	if n.ID == m.Self {
		describeMigrations(m, text, n)
	}
}

// describeMigrations writes the slots that are migrating from or to n, in the notation that Redis uses for its own
// line.
func describeMigrations(m *membership.ClusterMap, text *strings.Builder, n *membership.ClusterNode) {
	leader := func(shard uint32) string {
		for i := range m.Shards {
			if m.Shards[i].ID == shard {
				return m.Shards[i].Leader
			}
		}
		return ""
	}
	for _, move := range m.Moves {
		from, to := leader(move.From), leader(move.To)
		for _, r := range move.Slots {
			for slot := int(r.From); slot <= int(r.To); slot++ {
				switch n.ID {
				case from:
					fmt.Fprintf(text, " [%d->-%s]", slot, to)
				case to:
					fmt.Fprintf(text, " [%d-<-%s]", slot, from)
				}
			}
		}
	}
}

func clusterReplicas(c session.Client, args [][]byte, w *resp.Writer) {
	m := c.ClusterMap()
	n := m.Node(string(args[2]))
	if n == nil {
		w.Error(unknownNode(args[2]))
		return
	}
	roles := m.Roles()
	if own := roles.Shard(n.ID); own == nil || own.Leader != n.ID {
		w.Error("ERR The specified node is not a master")
		return
	}
	var lines []string
	for i := range m.Nodes {
		if roles.MasterOf(m.Nodes[i].ID) != n.ID {
			continue
		}
		var text strings.Builder
		describeNode(m, roles, &text, &m.Nodes[i], c.IsSecure())
		lines = append(lines, text.String())
	}
	w.Array(len(lines))
	for _, l := range lines {
		w.BulkString(l)
	}
}

// clusterSlots implements CLUSTER SLOTS. Each range lists its master first, followed by the replicas that serve reads.
func clusterSlots(c session.Client, _ [][]byte, w *resp.Writer) {
	c.NoteSlotMapRead()
	m, secure := c.ClusterMap(), c.IsSecure()
	roles := m.Roles()
	members, ranges := make([][]*membership.ClusterNode, len(m.Shards)), 0
	for i := range m.Shards {
		if members[i] = m.Readers(roles, &m.Shards[i]); len(members[i]) > 0 {
			ranges += len(m.Shards[i].Slots)
		}
	}
	w.Array(ranges)
	for i, members := range members {
		if len(members) == 0 {
			continue
		}
		for _, r := range m.Shards[i].Slots {
			w.Array(2 + len(members))
			w.Int(int64(r.From))
			w.Int(int64(r.To))
			for _, n := range members {
				w.Array(4)
				w.BulkString(n.Host)
				w.Int(int64(n.ClientPort(secure)))
				w.BulkString(n.ID)
				w.Array(0) // no further endpoints
			}
		}
	}
}

// clusterShards implements CLUSTER SHARDS. As in Redis Cluster, it reports a master and its replicas as one shard, even
// if that master leads several Larder shards.
func clusterShards(c session.Client, _ [][]byte, w *resp.Writer) {
	c.NoteSlotMapRead()
	m := c.ClusterMap()
	roles := m.Roles()
	masters := m.Masters(roles)
	w.Array(len(masters))
	for _, master := range masters {
		var slots []metadata.Range
		for _, shard := range master.Shards {
			slots = append(slots, shard.Slots...)
		}
		slices.SortFunc(slots, func(a, b metadata.Range) int { return cmp.Compare(a.From, b.From) })
		w.Map(2)
		w.BulkString("slots")
		w.Array(2 * len(slots))
		for _, r := range slots {
			w.Int(int64(r.From))
			w.Int(int64(r.To))
		}
		w.BulkString("nodes")
		w.Array(len(master.Nodes))
		for _, n := range master.Nodes {
			own := roles.Shard(n.ID)
			role, health := "replica", "online"
			if n.ID == m.LeaderOf(own) {
				role = "master"
			}
			if n.Down {
				health = "fail"
			}
			progress := c.Host().Topology.Progress(own.ID)
			writeShardNode(m, w, n, role, health, progress.Of(n.ID, m.Self))
		}
	}
}

// writeShardNode writes one node of a CLUSTER SHARDS reply.
func writeShardNode(m *membership.ClusterMap, w *resp.Writer, n *membership.ClusterNode, role, health string, offset uint64) {
	fields := 6
	for _, there := range []bool{n.Port != 0, n.TLSPort != 0} {
		if there {
			fields++
		}
	}
	w.Map(fields)
	w.BulkString("id")
	w.BulkString(n.ID)
	if n.Port != 0 {
		w.BulkString("port")
		w.Int(int64(n.Port))
	}
	if n.TLSPort != 0 {
		w.BulkString("tls-port")
		w.Int(int64(n.TLSPort))
	}
	w.BulkString("ip")
	w.BulkString(n.Host)
	w.BulkString("endpoint")
	w.BulkString(n.Host)
	w.BulkString("role")
	w.BulkString(role)
	w.BulkString("replication-offset")
	w.Int(int64(offset))
	w.BulkString("health")
	w.BulkString(health)
}

// clusterLinks implements CLUSTER LINKS. Like Redis, it reports one inbound and one outbound link for each reachable
// node, regardless of how many connections the Raft groups use.
func clusterLinks(c session.Client, _ [][]byte, w *resp.Writer) {
	m := c.Host().Topology.Map()
	var up []*membership.ClusterNode
	for i := range m.Nodes {
		if n := &m.Nodes[i]; n.ID != m.Self && !n.Down {
			up = append(up, n)
		}
	}
	w.Array(2 * len(up))
	for _, n := range up {
		for _, direction := range []string{"to", "from"} {
			w.Map(6)
			w.BulkString("direction")
			w.BulkString(direction)
			w.BulkString("node")
			w.BulkString(n.ID)
			w.BulkString("create-time")
			w.Int(c.Host().Started.UnixMilli())
			w.BulkString("events")
			w.BulkString("r")
			w.BulkString("send-buffer-allocated")
			w.Int(0)
			w.BulkString("send-buffer-used")
			w.Int(0)
		}
	}
}

// parseSlot parses a slot number. On failure it writes an error, which is rangeError for a number out of range, and
// returns false.
func parseSlot(arg []byte, w *resp.Writer, rangeError string) (slot uint16, ok bool) {
	n, ok := value.ParseInt(arg)
	switch {
	case !ok:
		w.Error(reply.NotInteger)
		return 0, false
	case n < 0 || n >= front.Slots:
		w.Error(rangeError)
		return 0, false
	}
	return uint16(n), true
}

func clusterCountKeys(c session.Client, args [][]byte, w *resp.Writer) {
	slot, ok := parseSlot(args[2], w, "ERR Invalid slot")
	if !ok {
		return
	}
	sh := replicaOfSlot(c.Host().Node, slot)
	if sh != nil && sh.Use() {
		defer sh.Unuse()
		if count, ok := sh.Engine.Keys().TryCountInSlot(0, slot); ok {
			w.Int(count)
			return
		}
	}
	readSlot(c, sh, command.CountKeysInSlot, args)
}

func clusterGetKeys(c session.Client, args [][]byte, w *resp.Writer) {
	slot, ok := value.ParseInt(args[2])
	count, countOK := value.ParseInt(args[3])
	switch {
	case !ok || !countOK:
		w.Error(reply.NotInteger)
	case slot < 0 || slot >= front.Slots || count < 0:
		w.Error("ERR Invalid slot or number of keys")
	default:
		sh, call := replicaOfSlot(c.Host().Node, uint16(slot)), &engine.Call{Descriptor: command.GetKeysInSlot, Args: args}
		if sh == nil || count > maxSlotKeysOnLoop || !c.TryRead(sh, call, w) {
			readSlot(c, sh, command.GetKeysInSlot, args)
		}
	}
}

// maxSlotKeysOnLoop is the number of keys up to which an event loop lists those of a slot.
const maxSlotKeysOnLoop = 256

// replicaOfSlot returns the local replica of a slot's shard, or nil.
func replicaOfSlot(n *node.Node, slot uint16) *node.Shard {
	r := n.Routing.Load()
	if r.Sole != nil {
		return r.Sole
	}
	return r.Owners[r.Slots[slot]].Local
}

// readSlot answers COUNTKEYSINSLOT or GETKEYSINSLOT on a worker, by running desc on sh, the result of replicaOfSlot.
func readSlot(c session.Client, sh *node.Shard, desc *command.Command, args [][]byte) {
	c.Slowly(args, func(args [][]byte, w *resp.Writer) {
		err := node.ErrShardGone // this node has no keys of the slot
		if sh != nil {
			_, err = sh.Read(engine.Call{Descriptor: desc, Args: args}, engine.ReadOptions{}, w)
		}
		switch {
		case err == node.ErrShardGone && desc == command.CountKeysInSlot:
			w.Int(0)
		case err == node.ErrShardGone:
			w.Array(0)
		case err != nil:
			c.Host().Log.Error("read failed: stored data is unreadable", "command", desc.Name, "error", err)
			w.Error(session.Unreadable)
		}
	})
}

// clusterFailover implements CLUSTER FAILOVER by transferring the leadership of this node's shard to it. FORCE and
// TAKEOVER are accepted and ignored: a failed leader is replaced automatically, and never without a majority.
func clusterFailover(c session.Client, args [][]byte, w *resp.Writer) {
	if len(args) > 3 {
		w.Error("ERR unknown subcommand or wrong number of arguments for '" + string(resp.Shortened(args[1], resp.ShownBytes)) + "'. Try CLUSTER HELP.")
		return
	}
	if len(args) == 3 && !resp.IsWord(args[2], "FORCE") && !resp.IsWord(args[2], "TAKEOVER") {
		w.Error(reply.Syntax)
		return
	}
	m := c.Host().Topology.Map()
	own := m.ShardOf(m.Self)
	switch {
	case own == nil || own.Leads(m.Self):
		w.Error("ERR You should send CLUSTER FAILOVER to a replica")
		return
	case !own.Led:
		w.Error("ERR Master is down or failed: the shard's replicas are electing a new leader automatically")
		return
	}
	var err error
	c.Work(func() {
		ctx, cancel := context.WithTimeout(context.Background(), membership.TransferPatience)
		defer cancel()
		err = c.Host().Topology.Transfer(ctx, own.ID, m.Self)
	}, func(w *resp.Writer) {
		if err != nil {
			w.Error("ERR the leadership could not be transferred: " + err.Error())
			return
		}
		w.Simple(reply.OK)
	})
}
