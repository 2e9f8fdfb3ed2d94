package commands

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/psync"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// Flags of the subcommands of CLIENT.
const (
	aboutClient  = command.NoScript | command.Loading | command.Stale
	aboutClients = command.Admin | aboutClient
)

var clientRows = []session.Row{
	{
		Command: command.Command{Name: "CLIENT", Arity: -2, Group: "connection", Since: "2.4.0", Summary: "Commands about connections."},
		Sub: []session.Row{
			clientRow("CACHING", 3, aboutClient, "6.0.0", "Says whether the next command's keys are tracked.", clientCaching),
			clientRow("GETNAME", 2, aboutClient|command.Tells, "2.6.9", "Returns the name of this connection.", clientGetName),
			clientRow("GETREDIR", 2, aboutClient|command.Tells, "6.0.0", "Returns the client that is told of changes instead of this one.", clientGetRedir),
			clientRow("HELP", 2, command.Loading|command.Stale, "5.0.0", "Lists the subcommands.", clientHelp),
			clientRow("ID", 2, aboutClient|command.Tells, "5.0.0", "Returns the number of this connection.", clientID),
			clientRow("IMPORT-SOURCE", 3, aboutClient, "8.1.0", "Says whether this connection brings another server's data, for which no key is due.", clientImportSource),
			clientRow("INFO", 2, aboutClient|command.Tells, "6.2.0", "Describes this connection.", clientInfoCommand, "nondeterministic_output"),
			clientRow("KILL", -3, aboutClients, "2.4.0", "Closes connections.", clientKill),
			clientRow("LIST", -2, aboutClients|command.Tells, "2.4.0", "Describes all connections.", clientList, "nondeterministic_output"),
			clientRow("NO-EVICT", 3, aboutClients, "7.0.0", "Exempts this connection from being closed to save memory.", clientNoEvict),
			clientRow("NO-TOUCH", 3, aboutClient, "7.2.0", "Has reads of this connection not count as uses of keys.", clientNoTouch),
			clientRow("PAUSE", -3, aboutClients, "2.9.50", "Has commands wait for a time.", clientPause),
			clientRow("REPLY", 3, aboutClient, "3.2.0", "Says whether replies are wanted.", clientReply),
			clientRow("SETINFO", 4, aboutClient, "7.2.0", "Names the client's library or its version.", clientSetInfo, onAll...),
			clientRow("SETNAME", 3, aboutClient, "2.6.9", "Names this connection.", clientSetName, onAll...),
			clientRow("TRACKING", -3, aboutClient, "6.0.0", "Has this connection told of changes of the keys that it reads.", clientTracking),
			clientRow("TRACKINGINFO", 2, aboutClient|command.Tells, "6.2.0", "Tells what CLIENT TRACKING was asked for.", clientTrackingInfo),
			clientRow("UNBLOCK", -3, aboutClients, "5.0.0", "Ends another connection's blocking command.", clientUnblock),
			clientRow("UNPAUSE", 2, aboutClients, "6.2.0", "Ends CLIENT PAUSE.", clientUnpause),
		},
	},
}

// clientRow is a row of a subcommand of CLIENT.
func clientRow(name string, arity int, flags command.Flags, since, summary string, run func(session.Client, [][]byte, *resp.Writer), tips ...string) session.Row {
	return session.Row{
		Command: command.Command{Name: name, Arity: arity, Flags: flags, Group: "connection", Since: since, Summary: summary, Tips: tips},
		Run:     run,
	}
}

// help answers HELP of a container: lines are usages, each followed by what it does, indented.
func help(w *resp.Writer, container string, lines ...string) {
	w.Array(len(lines) + 3)
	w.Simple(container + " <subcommand> [<arg> [value] [opt] ...]. Subcommands are:")
	for _, line := range lines {
		w.Simple(line)
	}
	w.Simple("HELP")
	w.Simple("    Lists the subcommands.")
}

func clientHelp(_ session.Client, _ [][]byte, w *resp.Writer) {
	help(w, "CLIENT",
		"CACHING (YES|NO)",
		"    Says whether the next command's keys are tracked, with OPTIN or OPTOUT.",
		"GETNAME",
		"    Returns the name of this connection.",
		"GETREDIR",
		"    Returns the client that is told of changes instead of this one.",
		"ID",
		"    Returns the number of this connection.",
		"IMPORT-SOURCE (ON|OFF)",
		"    Says whether this connection brings another server's data: no key is due for it. Needs import-mode.",
		"INFO",
		"    Describes this connection.",
		"KILL <ip:port>",
		"    Closes the connection from that address.",
		"KILL <option> <value> [<option> <value> ...]",
		"    Closes the connections that fit all options:",
		"    * ID <client-id>",
		"    * ADDR <ip:port>, LADDR <ip:port>",
		"      The peer's address, and this side's.",
		"    * TYPE (NORMAL|MASTER|REPLICA|PUBSUB)",
		"    * USER <name>",
		"    * MAXAGE <seconds>",
		"      Connections that have been there so long.",
		"    * SKIPME (YES|NO)",
		"      Whether this connection is spared (default: yes).",
		"LIST [TYPE (NORMAL|MASTER|REPLICA|PUBSUB) | ID <client-id> [<client-id> ...]]",
		"    Describes all connections, or those.",
		"NO-EVICT (ON|OFF)",
		"    Exempts this connection from being closed to save memory.",
		"NO-TOUCH (ON|OFF)",
		"    Has reads of this connection not count as uses of keys.",
		"PAUSE <milliseconds> [WRITE|ALL]",
		"    Has commands wait so long: those that write, or all (default).",
		"REPLY (ON|OFF|SKIP)",
		"    Says whether replies are wanted; SKIP: not the next one.",
		"SETINFO (LIB-NAME|LIB-VER) <value>",
		"    Names the client's library, or its version.",
		"SETNAME <name>",
		"    Names this connection.",
		"TRACKING (ON|OFF) [REDIRECT <id>] [BCAST] [PREFIX <prefix> [...]]",
		"         [OPTIN] [OPTOUT] [NOLOOP]",
		"    Has this connection told of changes of the keys that it reads.",
		"TRACKINGINFO",
		"    Tells what TRACKING was asked for.",
		"UNBLOCK <client-id> [TIMEOUT|ERROR]",
		"    Ends what a blocked connection waits for, as if its time had come (default) or with an error.",
		"UNPAUSE",
		"    Ends CLIENT PAUSE.")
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
	session.Gather(c, func(l *session.Loop) bool { return l.Unblock(uint64(id), withError) }, func(parts []bool, w *resp.Writer) {
		if slices.Contains(parts, true) {
			w.Int(1)
			return
		}
		w.Int(0)
	})
}

// onOff reads ON or OFF into a flag.
func onOff(arg []byte, flag *bool, w *resp.Writer) {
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
	onOff(args[2], &c.Traits().NoEvict, w)
}
func clientNoTouch(c session.Client, args [][]byte, w *resp.Writer) {
	onOff(args[2], &c.Traits().NoTouch, w)
}

// clientImportSource says whether the client brings another server's data. Only to begin with it needs import-mode, as in Valkey.
func clientImportSource(c session.Client, args [][]byte, w *resp.Writer) {
	switch {
	case c.Host().Config.Load().ImportMode || resp.IsWord(args[2], "OFF"):
		onOff(args[2], &c.Traits().ImportSource, w)
	case c.Host().Node.ImportGivenUp():
		w.Error(psync.ImportGivenUp)
	default:
		w.Error("ERR Server is not in import mode")
	}
}

// clientReply changes what becomes of replies, its own included.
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

// clientTypes are the kinds of connections that CLIENT LIST and KILL tell apart. Replicas are those of Redis: Larder's own have other connections.
var clientTypes = []string{typeNormal, "slave", typeReplica, "master", typePubSub}

const typeNormal, typePubSub, typeReplica = "normal", "pubsub", "replica"

// clientType reads a kind of connections.
func clientType(arg []byte, w *resp.Writer) (name string, ok bool) {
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

// kindOf is the client's kind of connections.
func kindOf(c session.Client) string {
	subscribed, _ := c.Subscriptions()
	switch {
	case c.Follows():
		return typeReplica
	case subscribed.Any():
		return typePubSub
	}
	return typeNormal
}

func clientList(c session.Client, args [][]byte, w *resp.Writer) {
	var kind string // empty: all
	var ids []int64 // nil: all
	named := map[int64]struct{}{}
	switch {
	case len(args) == 4 && resp.IsWord(args[2], "TYPE"):
		var ok bool
		if kind, ok = clientType(args[3], w); !ok {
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
			named[id] = struct{}{}
		}
	case len(args) != 2:
		w.Error(reply.Syntax)
		return
	}
	wanted := func(c session.Client) bool {
		_, isNamed := named[int64(c.ID())]
		return (kind == "" || kind == kindOf(c)) && (ids == nil || isNamed)
	}
	session.Gather(c, func(l *session.Loop) map[int64][]byte { return describe(l, wanted) }, func(parts []map[int64][]byte, w *resp.Writer) {
		lines := map[int64][]byte{}
		var order []int64
		for _, part := range parts {
			for id, line := range part {
				lines[id] = line
				order = append(order, id)
			}
		}
		if slices.Sort(order); ids != nil {
			order = ids
		}
		var text strings.Builder
		for _, id := range order {
			text.Write(lines[id])
		}
		w.Verbatim("txt", text.String())
	})
}

// describe describes a loop's wanted clients, by ID.
func describe(l *session.Loop, wanted func(c session.Client) bool) map[int64][]byte {
	lines := map[int64][]byte{}
	for c := range l.Clients() {
		if wanted(c) {
			lines[int64(c.ID())] = c.Describe(nil)
		}
	}
	return lines
}

// killFilter says which clients CLIENT KILL closes: those that fit everything that is set.
type killFilter struct {
	addr, laddr string
	id          uint64
	kind        string
	user        string
	age         time.Duration
	nobody      bool // an empty address is named, which no client has
	skipMe      bool
}

func (k *killFilter) fits(c session.Client) bool {
	return !k.nobody &&
		(k.addr == "" || k.addr == c.Addr()) &&
		(k.laddr == "" || k.laddr == c.LocalAddr()) &&
		(k.id == 0 || k.id == c.ID()) &&
		(k.kind == "" || k.kind == kindOf(c)) &&
		(k.user == "" || k.user == c.UserName()) &&
		(k.age == 0 || c.Age() >= k.age)
}

func clientKill(c session.Client, args [][]byte, w *resp.Writer) {
	k := killFilter{skipMe: true}
	single := len(args) == 3 // the old form: an address alone
	if single {
		k.skipMe = false
		k.addr = string(args[2])
	} else if !k.parse(args[2:], c.Host().Accounts, w) {
		return
	}
	if single && k.addr == "" {
		k.nobody = true
	}
	session.Gather(c, func(l *session.Loop) int64 { return k.kill(l, c) }, func(parts []int64, w *resp.Writer) {
		killed := int64(0)
		for _, n := range parts {
			killed += n
		}
		if !k.skipMe && k.fits(c) {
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
	})
}

// kill closes a loop's clients that fit, but not the one that asks, and returns how many there were.
func (k *killFilter) kill(l *session.Loop, asking session.Client) (killed int64) {
	for c := range l.Clients() {
		if c != asking && k.fits(c) {
			c.Close()
			killed++
		}
	}
	return killed
}

// parse reads options and their values.
func (k *killFilter) parse(args [][]byte, users *session.Accounts, w *resp.Writer) bool {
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
			if k.kind, ok = clientType(arg, w); !ok {
				return false
			}
		case resp.IsWord(option, "ADDR"):
			k.addr = string(arg)
			k.nobody = k.nobody || len(arg) == 0
		case resp.IsWord(option, "LADDR"):
			k.laddr = string(arg)
			k.nobody = k.nobody || len(arg) == 0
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
			k.age = time.Duration(min(seconds, math.MaxInt64/int64(time.Second))) * time.Second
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
