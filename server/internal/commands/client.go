package commands

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/psync"
	"github.com/larder-db/larder/server/internal/access/accounts"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// Flags of commands that concern only the calling connection, and of those that affect other clients.
const (
	connectionFlags      = command.NoScript | command.Loading | command.Stale
	adminConnectionFlags = command.Admin | connectionFlags
)

var clientDescriptors = []session.Descriptor{
	{
		Name: "CLIENT", Arity: -2, Group: "connection", Since: "2.4.0", Summary: "Manages client connections.",
		Sub: []session.Descriptor{
			clientDescriptor("CACHING", 3, connectionFlags, "6.0.0", "Turns key tracking on or off for the next command.", clientCaching),
			clientDescriptor("GETNAME", 2, connectionFlags|command.Tells, "2.6.9", "Returns the name of this connection.", clientGetName),
			clientDescriptor("GETREDIR", 2, connectionFlags|command.Tells, "6.0.0", "Returns the ID of the client that receives this connection's invalidations.", clientGetRedir),
			clientDescriptor("HELP", 2, command.Loading|command.Stale, "5.0.0", "Lists the subcommands.", clientHelp),
			clientDescriptor("ID", 2, connectionFlags|command.Tells, "5.0.0", "Returns the client ID of this connection.", clientID),
			clientDescriptor("IMPORT-SOURCE", 3, connectionFlags, "8.1.0", "Marks this connection as an import source, for which keys do not expire.", clientImportSource),
			clientDescriptor("INFO", 2, connectionFlags|command.Tells, "6.2.0", "Returns details and statistics of this connection.", clientInfoCommand, "nondeterministic_output"),
			clientDescriptor("KILL", -3, adminConnectionFlags, "2.4.0", "Closes the connections that match an address or filters.", clientKill),
			clientDescriptor("LIST", -2, adminConnectionFlags|command.Tells, "2.4.0", "Lists client connections with their details and statistics.", clientList, "nondeterministic_output"),
			clientDescriptor("NO-EVICT", 3, adminConnectionFlags, "7.0.0", "Sets whether this connection is exempt from client eviction.", clientNoEvict),
			clientDescriptor("NO-TOUCH", 3, connectionFlags, "7.2.0", "Sets whether this connection's reads leave the LRU and LFU data of keys unchanged.", clientNoTouch),
			clientDescriptor("PAUSE", -3, adminConnectionFlags, "2.9.50", "Suspends all commands, or only writes, for a given time.", clientPause),
			clientDescriptor("REPLY", 3, connectionFlags, "3.2.0", "Turns replies on or off for this connection, or skips the next one.", clientReply),
			clientDescriptor("SETINFO", 4, connectionFlags, "7.2.0", "Sets the client library name or version of this connection.", clientSetInfo, tipsAllNodes...),
			clientDescriptor("SETNAME", 3, connectionFlags, "2.6.9", "Sets the name of this connection.", clientSetName, tipsAllNodes...),
			clientDescriptor("TRACKING", -3, connectionFlags, "6.0.0", "Turns invalidation messages for client-side caching on or off.", clientTracking),
			clientDescriptor("TRACKINGINFO", 2, connectionFlags|command.Tells, "6.2.0", "Returns the tracking settings of this connection.", clientTrackingInfo),
			clientDescriptor("UNBLOCK", -3, adminConnectionFlags, "5.0.0", "Unblocks a client that waits in a blocking command.", clientUnblock),
			clientDescriptor("UNPAUSE", 2, adminConnectionFlags, "6.2.0", "Resumes the clients that CLIENT PAUSE has suspended.", clientUnpause),
		},
	},
}

// clientDescriptor returns a descriptor in the "connection" group. Other families use it as a base and change the group.
func clientDescriptor(name string, arity int, flags command.Flags, since, summary string, run func(session.Client, [][]byte, *resp.Writer), tips ...string) session.Descriptor {
	return session.Descriptor{
		Name: name, Arity: arity, Flags: flags, Group: "connection", Since: since, Summary: summary, Tips: tips,
		Run: run,
	}
}

// writeHelp writes the reply of a HELP subcommand. lines holds each usage, followed by its indented description.
func writeHelp(w *resp.Writer, container string, lines ...string) {
	w.Array(len(lines) + 3)
	w.Simple(container + " <subcommand> [<arg> [value] [opt] ...]. Subcommands are:")
	for _, line := range lines {
		w.Simple(line)
	}
	w.Simple("HELP")
	w.Simple("    Lists the subcommands.")
}

func clientHelp(_ session.Client, _ [][]byte, w *resp.Writer) {
	writeHelp(w, "CLIENT",
		"CACHING (YES|NO)",
		"    Turns key tracking on or off for the next command, in OPTIN or OPTOUT mode.",
		"GETNAME",
		"    Returns the name of this connection.",
		"GETREDIR",
		"    Returns the ID of the client that receives this connection's invalidations.",
		"ID",
		"    Returns the client ID of this connection.",
		"IMPORT-SOURCE (ON|OFF|DATABASES)",
		"    Marks this connection as an import source, for which keys do not expire. ON requires import-mode.",
		"INFO",
		"    Returns details and statistics of this connection.",
		"KILL <ip:port>",
		"    Closes the connection from the given address.",
		"KILL <option> <value> [<option> <value> ...]",
		"    Closes the connections that match all given filters:",
		"    * ID <client-id>",
		"    * ADDR <ip:port>, LADDR <ip:port>",
		"      The client's address, or the server address to which it connected.",
		"    * TYPE (NORMAL|MASTER|REPLICA|PUBSUB)",
		"    * USER <name>",
		"    * MAXAGE <seconds>",
		"      Connections that are at least this old.",
		"    * SKIPME (YES|NO)",
		"      Whether to spare the calling connection (default: yes).",
		"LIST [TYPE (NORMAL|MASTER|REPLICA|PUBSUB) | ID <client-id> [<client-id> ...]]",
		"    Lists all client connections, or those with the given type or IDs.",
		"NO-EVICT (ON|OFF)",
		"    Sets whether this connection is exempt from client eviction.",
		"NO-TOUCH (ON|OFF)",
		"    Sets whether this connection's reads leave the LRU and LFU data of keys unchanged.",
		"PAUSE <milliseconds> [WRITE|ALL]",
		"    Suspends writes, or all commands (default), for the given time.",
		"REPLY (ON|OFF|SKIP)",
		"    Turns replies on or off for this connection, or skips the next one.",
		"SETINFO (LIB-NAME|LIB-VER) <value>",
		"    Sets the client library name or version of this connection.",
		"SETNAME <name>",
		"    Sets the name of this connection.",
		"TRACKING (ON|OFF) [REDIRECT <id>] [BCAST] [PREFIX <prefix> [...]]",
		"         [OPTIN] [OPTOUT] [NOLOOP]",
		"    Turns invalidation messages for client-side caching on or off.",
		"TRACKINGINFO",
		"    Returns the tracking settings of this connection.",
		"UNBLOCK <client-id> [TIMEOUT|ERROR]",
		"    Unblocks a blocked client, as if it had timed out (default) or with an error.",
		"UNPAUSE",
		"    Resumes the clients that CLIENT PAUSE has suspended.")
}

func clientID(c session.Client, _ [][]byte, w *resp.Writer) { w.Int(int64(c.ID())) }

func clientGetName(c session.Client, _ [][]byte, w *resp.Writer) {
	if c.Traits().Name == "" {
		w.Null()
		return
	}
	w.BulkString(c.Traits().Name)
}

func clientSetName(c session.Client, args [][]byte, w *resp.Writer) {
	if !validName(args[2]) {
		w.Error(badName)
		return
	}
	c.Traits().Name = string(args[2])
	w.Simple(reply.OK)
}

func clientSetInfo(c session.Client, args [][]byte, w *resp.Writer) {
	var field *string
	switch {
	case resp.IsWord(args[2], "LIB-NAME"):
		field = &c.Traits().LibName
	case resp.IsWord(args[2], "LIB-VER"):
		field = &c.Traits().LibVer
	default:
		w.Error(fmt.Sprintf("ERR Unrecognized option '%s'", args[2]))
		return
	}
	if !validName(args[3]) {
		w.Error(fmt.Sprintf("ERR %s cannot contain spaces, newlines or special characters.", args[2]))
		return
	}
	*field = string(args[3])
	w.Simple(reply.OK)
}

func clientUnblock(c session.Client, args [][]byte, w *resp.Writer) {
	if len(args) > 4 {
		w.Error("ERR unknown subcommand or wrong number of arguments for '" + string(resp.Shortened(args[1], resp.ShownBytes)) + "'. Try CLIENT HELP.")
		return
	}
	if len(args) == 4 && !resp.IsWord(args[3], "TIMEOUT") && !resp.IsWord(args[3], "ERROR") {
		w.Error("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")
		return
	}
	id, ok := value.ParseInt(args[2])
	if !ok {
		w.Error(reply.NotInteger)
		return
	}
	withError := len(args) == 4 && resp.IsWord(args[3], "ERROR")
	if !c.MayConcernAnyLoop(func(l *session.Loop) bool { return l.HasSession(uint64(id)) }) {
		w.Int(0)
		return
	}
	session.Gather(c, func(l *session.Loop) bool { return l.Unblock(uint64(id), withError) }, func(parts []bool, w *resp.Writer) {
		if slices.Contains(parts, true) {
			w.Int(1)
			return
		}
		w.Int(0)
	})
}

// setOnOff sets flag from an ON or OFF argument and replies OK. It replies with a syntax error to any other argument.
func setOnOff(arg []byte, flag *bool, w *resp.Writer) {
	switch {
	case resp.IsWord(arg, "ON"):
		*flag = true
	case resp.IsWord(arg, "OFF"):
		*flag = false
	default:
		w.Error(reply.Syntax)
		return
	}
	w.Simple(reply.OK)
}

func clientNoEvict(c session.Client, args [][]byte, w *resp.Writer) {
	setOnOff(args[2], &c.Traits().NoEvict, w)
}
func clientNoTouch(c session.Client, args [][]byte, w *resp.Writer) {
	setOnOff(args[2], &c.Traits().NoTouch, w)
}

// clientImportSource implements CLIENT IMPORT-SOURCE. As in Valkey, only ON requires import-mode.
func clientImportSource(c session.Client, args [][]byte, w *resp.Writer) {
	switch {
	case resp.IsWord(args[2], "DATABASES"):
		beginDatabaseImporter(c, w)
	case c.Host().Config.Load().ImportMode || resp.IsWord(args[2], "OFF"):
		c.Traits().ClaimsDatabases = false
		setOnOff(args[2], &c.Traits().ImportSource, w)
	case c.Host().Node.ImportGivenUp():
		w.Error(psync.ImportGivenUp)
	default:
		w.Error("ERR Server is not in import mode")
	}
}

// clientReply implements CLIENT REPLY, which also applies to its own reply.
func clientReply(c session.Client, args [][]byte, w *resp.Writer) {
	switch {
	case resp.IsWord(args[2], "ON"):
		c.Traits().WantReplies(true)
		w.Simple(reply.OK)
	case resp.IsWord(args[2], "OFF"):
		c.Traits().WantReplies(false)
	case resp.IsWord(args[2], "SKIP"):
		c.Traits().SkipReply()
	default:
		w.Error(reply.Syntax)
	}
}

func clientInfoCommand(c session.Client, _ [][]byte, w *resp.Writer) {
	w.Verbatim("txt", string(c.Describe(nil)))
}

// clientTypes are the values of the TYPE filter of CLIENT LIST and CLIENT KILL. "replica" matches only Redis replicas,
// because Larder's own replicas do not use client connections.
var clientTypes = []string{typeNormal, "slave", typeReplica, "master", typePubSub}

const typeNormal, typePubSub, typeReplica = "normal", "pubsub", "replica"

// parseClientType returns the canonical name of a client type. If the type is unknown, it writes an error and returns
// false.
func parseClientType(arg []byte, w *resp.Writer) (name string, ok bool) {
	for _, name := range clientTypes {
		if !resp.IsWord(arg, name) {
			continue
		}
		if name == "slave" {
			name = typeReplica
		}
		return name, true
	}
	w.Error(fmt.Sprintf("ERR Unknown client type '%s'", arg))
	return "", false
}

func clientList(c session.Client, args [][]byte, w *resp.Writer) {
	var kind string // empty matches all types
	var ids []int64 // nil matches all clients
	named := map[int64]bool{}
	switch {
	case len(args) == 4 && resp.IsWord(args[2], "TYPE"):
		var ok bool
		if kind, ok = parseClientType(args[3], w); !ok {
			return
		}
	case len(args) > 3 && resp.IsWord(args[2], "ID"):
		for _, a := range args[3:] {
			id, ok := value.ParseInt(a)
			if !ok {
				w.Error("ERR Invalid client ID")
				return
			}
			ids = append(ids, id)
			named[id] = true
		}
	case len(args) != 2:
		w.Error(reply.Syntax)
		return
	}
	wanted := func(c session.Client) bool {
		return (kind == "" || kind == c.Type()) && (ids == nil || named[int64(c.ID())])
	}
	session.Inspect(c, w, func(l *session.Loop) []clientLine { return describeClients(l, wanted) }, func(parts [][]clientLine, w *resp.Writer) {
		lines := slices.Concat(parts...)
		slices.SortFunc(lines, func(a, b clientLine) int { return cmp.Compare(a.id, b.id) })
		if ids != nil {
			lines = linesOf(ids, lines)
		}
		size := 0
		for _, line := range lines {
			size += len(line.text)
		}
		var text strings.Builder
		text.Grow(size)
		for _, line := range lines {
			text.Write(line.text)
		}
		w.Verbatim("txt", text.String())
	})
}

// clientLine is a client's line in CLIENT LIST.
type clientLine struct {
	id   int64
	text []byte
}

// describeClients returns the lines of the loop's clients for which wanted is true.
func describeClients(l *session.Loop, wanted func(c session.Client) bool) (lines []clientLine) {
	const usualLength = 352
	for c := range l.Clients() {
		if wanted(c) {
			lines = append(lines, clientLine{int64(c.ID()), c.Describe(make([]byte, 0, usualLength))})
		}
	}
	return lines
}

// linesOf returns the lines of the given clients in that order, from lines that are sorted by ID.
func linesOf(ids []int64, sorted []clientLine) (lines []clientLine) {
	for _, id := range ids {
		if i, found := slices.BinarySearchFunc(sorted, id, func(l clientLine, id int64) int { return cmp.Compare(l.id, id) }); found {
			lines = append(lines, sorted[i])
		}
	}
	return lines
}

// killFilter selects the clients that CLIENT KILL closes: those that match all fields that are set.
type killFilter struct {
	addr, laddr string
	id          uint64
	kind        string
	user        string
	minAge      time.Duration
	matchesNone bool // an empty address was given, which no client has
	skipMe      bool
}

func (k *killFilter) matches(c session.Client) bool {
	return !k.matchesNone &&
		(k.addr == "" || k.addr == c.Addr()) &&
		(k.laddr == "" || k.laddr == c.LocalAddr()) &&
		(k.id == 0 || k.id == c.ID()) &&
		(k.kind == "" || k.kind == c.Type()) &&
		(k.user == "" || k.user == c.UserName()) &&
		(k.minAge == 0 || c.Age() >= k.minAge)
}

func clientKill(c session.Client, args [][]byte, w *resp.Writer) {
	k := killFilter{skipMe: true}
	single := len(args) == 3 // the old form, with only an address
	if single {
		k.skipMe = false
		k.addr = string(args[2])
	} else if !k.parse(args[2:], c.Host().Accounts, w) {
		return
	}
	if single && k.addr == "" {
		k.matchesNone = true
	}
	answer := func(parts []int64, w *resp.Writer) {
		killed := int64(0)
		for _, n := range parts {
			killed += n
		}
		if !k.skipMe && k.matches(c) {
			killed++
			c.CloseAfterReply()
		}
		switch {
		case !single:
			w.Int(killed)
		case killed == 0:
			w.Error("ERR No such client")
		default:
			w.Simple(reply.OK)
		}
	}
	if k.id != 0 && !c.MayConcernAnyLoop(func(l *session.Loop) bool { return l.HasSession(k.id) }) {
		answer(nil, w)
		return
	}
	session.Gather(c, func(l *session.Loop) int64 { return k.kill(l, c) }, answer)
}

// kill closes the loop's matching clients, except asking, and returns their number.
func (k *killFilter) kill(l *session.Loop, asking session.Client) int64 {
	if k.id != 0 && !l.HasSession(k.id) {
		return 0
	}
	return l.CloseClients(func(c session.Client) bool { return c != asking && k.matches(c) })
}

// parse sets the filter from option-value pairs. If they are invalid, it writes an error and returns false.
func (k *killFilter) parse(args [][]byte, users *accounts.Registry, w *resp.Writer) bool {
	for ; len(args) > 0; args = args[2:] {
		if len(args) < 2 {
			w.Error(reply.Syntax)
			return false
		}
		arg := args[1]
		switch option := args[0]; {
		case resp.IsWord(option, "ID"):
			id, ok := value.ParseInt(arg)
			if !ok || id < 1 {
				w.Error("ERR client-id should be greater than 0")
				return false
			}
			k.id = uint64(id)
		case resp.IsWord(option, "TYPE"):
			var ok bool
			if k.kind, ok = parseClientType(arg, w); !ok {
				return false
			}
		case resp.IsWord(option, "ADDR"):
			k.addr = string(arg)
			k.matchesNone = k.matchesNone || len(arg) == 0
		case resp.IsWord(option, "LADDR"):
			k.laddr = string(arg)
			k.matchesNone = k.matchesNone || len(arg) == 0
		case resp.IsWord(option, "USER"):
			if users.Find(string(arg)) == nil {
				w.Error(fmt.Sprintf("ERR No such user '%s'", arg))
				return false
			}
			k.user = string(arg)
		case resp.IsWord(option, "MAXAGE"):
			seconds, ok := value.ParseInt(arg)
			switch {
			case !ok:
				w.Error("ERR maxage is not an integer or out of range")
				return false
			case seconds < 1:
				w.Error("ERR maxage should be greater than 0")
				return false
			}
			k.minAge = time.Duration(min(seconds, math.MaxInt64/int64(time.Second))) * time.Second
		case resp.IsWord(option, "SKIPME") && resp.IsWord(arg, "YES"):
			k.skipMe = true
		case resp.IsWord(option, "SKIPME") && resp.IsWord(arg, "NO"):
			k.skipMe = false
		default:
			w.Error(reply.Syntax)
			return false
		}
	}
	return true
}
