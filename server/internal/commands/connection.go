package commands

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/internal/access/acl"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

var connectionDescriptors = []session.Descriptor{
	{Name: "PING", Arity: -1, Flags: command.Fast | command.Tells, Group: "connection", Since: "1.0.0",
		Summary: "Returns PONG, or the given message.", Tips: []string{"request_policy:all_shards", "response_policy:all_succeeded"}, Run: ping, Anytime: true, Subscribed: true},
	{Name: "ECHO", Arity: 2, Flags: command.Loading | command.Stale | command.Fast | command.Tells, Group: "connection", Since: "1.0.0",
		Summary: "Returns the given message.", Run: echo, Anytime: true},
	{Name: "SELECT", Arity: 2, Flags: command.Loading | command.Stale | command.Fast | command.Tells, Traits: command.SelectsDatabase, Group: "connection", Since: "1.0.0",
		Summary: "Selects the database for this connection.", Run: selectDB, Anytime: true},
	{Name: "QUIT", Arity: -1, Flags: command.AllowBusy | command.NoScript | command.Loading | command.Stale | command.Fast | command.NoAuth, Group: "connection", Since: "1.0.0",
		Summary: "Closes this connection after sending its pending replies.", Run: quit, InMulti: true, Subscribed: true},
	{Name: "RESET", Arity: 1, Flags: command.NoScript | command.Loading | command.Stale | command.Fast | command.NoAuth | command.AllowBusy, Group: "connection", Since: "6.2.0",
		Summary: "Resets this connection to its initial state.", Run: reset, InMulti: true, Subscribed: true},
	{Name: "AUTH", Arity: -2, Flags: command.NoScript | command.Loading | command.Stale | command.Fast | command.NoAuth | command.AllowBusy, Group: "connection", Since: "1.0.0",
		Summary: "Authenticates this connection.", Run: auth, Secret: authSecret},
	{Name: "HELLO", Arity: -1, Flags: command.NoScript | command.Loading | command.Stale | command.Fast | command.NoAuth | command.AllowBusy, Group: "connection", Since: "6.0.0",
		Summary: "Selects the protocol version, optionally authenticates and names the connection, and returns server details.", Run: hello, Secret: helloSecret},
	{Name: "ASKING", Arity: 1, Flags: command.Fast, Group: "cluster", Since: "3.0.0", Extra: "connection",
		Summary: "Has no effect, because Larder moves slots atomically and never replies with ASK.", Run: asking, Anytime: true},
	{Name: "READONLY", Arity: 1, Flags: command.Loading | command.Stale | command.Fast, Group: "cluster", Since: "3.0.0", Extra: "connection",
		Summary: "Allows replicas to answer this connection's reads, possibly with stale data.", Run: readOnly},
	{Name: "READWRITE", Arity: 1, Flags: command.Loading | command.Stale | command.Fast, Group: "cluster", Since: "3.0.0", Extra: "connection",
		Summary: "Sends this connection's reads to the leader again, undoing READONLY.", Run: readWrite},
}

func ping(c session.Client, args [][]byte, w *resp.Writer) {
	if subscribed, _ := c.Subscriptions(); subscribed.Any() && !c.RESP3() && len(args) <= 2 {
		pingSubscribed(args, w)
		return
	}
	switch len(args) {
	case 1:
		w.Simple("PONG")
	case 2:
		w.Bulk(args[1])
	default:
		w.Error("ERR wrong number of arguments for 'ping' command")
	}
}

func echo(_ session.Client, args [][]byte, w *resp.Writer) { w.Bulk(args[1]) }

func selectDB(c session.Client, args [][]byte, w *resp.Writer) {
	if wrong := c.Select(args[1]); wrong != "" {
		w.Error(wrong)
		return
	}
	w.Simple(reply.OK)
}

func asking(c session.Client, _ [][]byte, w *resp.Writer) { runIfMultiNode(c, w, func() {}) }

func readOnly(c session.Client, _ [][]byte, w *resp.Writer) {
	runIfMultiNode(c, w, func() { c.SetReadOnly(true) })
}

func readWrite(c session.Client, _ [][]byte, w *resp.Writer) {
	runIfMultiNode(c, w, func() { c.SetReadOnly(false) })
}

// runIfMultiNode calls do and replies OK if cluster mode is on or there are several nodes. Otherwise it replies with an
// error.
func runIfMultiNode(c session.Client, w *resp.Writer, do func()) {
	if !c.Host().Node.Clustered && len(c.Host().Topology.Map().Nodes) == 1 {
		w.Error(session.NoCluster)
		return
	}
	do()
	w.Simple(reply.OK)
}

func quit(c session.Client, _ [][]byte, w *resp.Writer) {
	w.Simple(reply.OK)
	c.CloseAfterReply()
}

func reset(c session.Client, _ [][]byte, w *resp.Writer) {
	c.Reset()
	w.RESP3 = false
	w.Simple("RESET")
}

func auth(c session.Client, args [][]byte, w *resp.Writer) {
	user, password := []byte(acl.DefaultName), args[1]
	switch len(args) {
	case 2:
		if c.Host().Accounts.Default().AnyPassword() && !c.Host().IsToken(password) {
			w.Error("ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?")
			return
		}
	case 3:
		user, password = args[1], args[2]
	default:
		w.Error(reply.Syntax)
		return
	}
	c.LogInThen(user, password, args[0], w, func(w *resp.Writer) { w.Simple(reply.OK) })
}

// authSecret marks all arguments of AUTH as secret.
func authSecret([][]byte) func(i int) bool { return func(i int) bool { return i > 0 } }

// helloSecret marks the user name and the password of HELLO as secret.
func helloSecret(args [][]byte) func(i int) bool {
	return func(i int) bool { return resp.IsWord(args[i-1], "AUTH") || i > 1 && resp.IsWord(args[i-2], "AUTH") }
}

func hello(c session.Client, args [][]byte, w *resp.Writer) {
	version := 0
	if len(args) > 1 {
		n, err := strconv.ParseInt(string(args[1]), 10, 64)
		if err != nil {
			w.Error("ERR Protocol version is not an integer or out of range")
			return
		}
		if n < 2 || n > 3 {
			w.Error("NOPROTO unsupported protocol version")
			return
		}
		version = int(n)
	}
	var user, password, name []byte
	for i := 2; i < len(args); i++ {
		switch left := len(args) - i - 1; {
		case strings.EqualFold(string(args[i]), "AUTH") && left >= 2:
			user, password = args[i+1], args[i+2]
			i += 2
		case strings.EqualFold(string(args[i]), "SETNAME") && left >= 1:
			name = slices.Clone(args[i+1]) // finishHello may run later
			i++
		default:
			w.Error(fmt.Sprintf("ERR Syntax error in HELLO option '%.128s'", args[i]))
			return
		}
	}
	if user == nil {
		finishHello(c, version, name, w)
		return
	}
	c.LogInThen(user, password, args[0], w, func(w *resp.Writer) { finishHello(c, version, name, w) })
}

// finishHello does the part of HELLO that follows the login. version may be 0, and name nil, to leave them unchanged.
func finishHello(c session.Client, version int, name []byte, w *resp.Writer) {
	if c.MustLogIn() {
		w.Error("NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time")
		return
	}
	if name != nil {
		if !validName(name) {
			w.Error(badName)
			return
		}
		c.Traits().Name = string(name)
	}
	if version != 0 {
		c.SetRESP3(version == 3)
		w.RESP3 = version == 3
	}
	writeHelloReply(c, w)
}

// writeHelloReply writes the server and connection details that HELLO returns.
func writeHelloReply(c session.Client, w *resp.Writer) {
	proto := int64(2)
	if c.RESP3() {
		proto = 3
	}
	sentinel := c.Port() == session.SentinelPort
	zone := availabilityZone(c.Host().Config.Load())
	switch {
	case sentinel:
		w.Map(6)
	case zone == "":
		w.Map(7)
	default:
		w.Map(8)
	}
	w.BulkString("server")
	w.BulkString("redis")
	w.BulkString("version")
	w.BulkString(c.Host().Config.Load().RedisVersion)
	w.BulkString("proto")
	w.Int(proto)
	w.BulkString("id")
	w.Int(int64(c.ID()))
	w.BulkString("mode")
	w.BulkString(modeOf(c.Host(), c.Port()))
	if sentinel {
		w.BulkString("modules")
		w.Array(0)
		return
	}
	w.BulkString("role")
	w.BulkString(roleOf(c.Host(), c.Port()))
	w.BulkString("modules")
	writeModules(w)
	if zone != "" {
		w.BulkString("availability_zone")
		w.BulkString(zone)
	}
}

const badName = "ERR Client names cannot contain spaces, newlines or special characters."

// validName reports whether name consists only of printable ASCII characters other than space.
func validName(name []byte) bool {
	for _, c := range name {
		if c < '!' || c > '~' {
			return false
		}
	}
	return true
}

// roleOf returns this node's role for HELLO: "master" if it leads the shard that represents it or has no shard, or on
// the primary port, and otherwise "replica".
func roleOf(h *session.Host, port session.PortKind) string {
	m := h.Topology.Map()
	if own := m.ShardOf(m.Self); own == nil || own.Leads(m.Self) || port == session.PrimaryPort {
		return "master"
	}
	return "replica"
}
