package commands

//lint:file-ignore ST1005 the messages are redis-server's, to the letter

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/server/internal/access/acl"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

var aclDescriptors = []session.Descriptor{
	{
		Name: "ACL", Arity: -2, Group: "server", Since: "6.0.0", Summary: "Manages users and their permissions.",
		Sub: []session.Descriptor{
			aclDescriptor("CAT", -2, connectionFlags|command.Tells, "6.0.0", "Lists the ACL categories, or the commands in one category.", aclCat),
			aclDescriptor("DELUSER", -3, adminConnectionFlags, "6.0.0", "Deletes users and disconnects their clients.", aclDelUser),
			aclDescriptor("DRYRUN", -4, adminConnectionFlags|command.Tells, "7.0.0", "Checks whether a user may run a command, without running it.", aclDryRun),
			aclDescriptor("GENPASS", -2, connectionFlags|command.Tells, "6.0.0", "Generates a random password.", aclGenPass),
			aclDescriptor("GETUSER", 3, adminConnectionFlags|command.Tells, "6.0.0", "Returns the flags, password hashes and rules of a user.", aclGetUser),
			aclDescriptor("HELP", 2, command.Loading|command.Stale, "6.0.0", "Lists the subcommands.", aclHelp),
			aclDescriptor("LIST", 2, adminConnectionFlags|command.Tells, "6.0.0", "Lists all users with their rules, in ACL file format.", aclList),
			aclDescriptor("LOAD", 2, adminConnectionFlags, "6.0.0", "Replaces all users with those in the ACL file.", aclLoad),
			aclDescriptor("LOG", -2, adminConnectionFlags|command.Tells, "6.0.0", "Returns recent denied commands and failed logins, or clears that log.", aclLog),
			aclDescriptor("SAVE", 2, adminConnectionFlags, "6.0.0", "Writes all users to the ACL file.", aclSave),
			aclDescriptor("SETUSER", -3, adminConnectionFlags, "6.0.0", "Creates a user or modifies its rules.", aclSetUser),
			aclDescriptor("USERS", 2, adminConnectionFlags|command.Tells, "6.0.0", "Lists all user names.", aclUsers),
			aclDescriptor("WHOAMI", 2, connectionFlags|command.Tells, "6.0.0", "Returns the user name of this connection.", aclWhoAmI),
		},
	},
}

// aclDescriptor returns the descriptor of an ACL subcommand.
func aclDescriptor(name string, arity int, flags command.Flags, since, summary string, run func(session.Client, [][]byte, *resp.Writer)) session.Descriptor {
	desc := clientDescriptor(name, arity, flags, since, summary, run)
	desc.Group = "server"
	if name == "SETUSER" {
		desc.Secret = func([][]byte) func(int) bool { return func(i int) bool { return i > 1 } }
	}
	if name == "LOG" {
		desc.Changes = func(args [][]byte) bool { return len(args) > 2 && resp.IsWord(args[2], "RESET") }
	}
	return desc
}

func aclHelp(_ session.Client, _ [][]byte, w *resp.Writer) {
	writeHelp(w, "ACL",
		"CAT [<category>]",
		"    Lists the ACL categories, or the commands in one category.",
		"DELUSER <username> [<username> ...]",
		"    Deletes users and disconnects their clients.",
		"DRYRUN <username> <command> [<arg> ...]",
		"    Checks whether a user may run a command, without running it.",
		"GENPASS [<bits>]",
		"    Generates a random password of the given number of bits (default: 256).",
		"GETUSER <username>",
		"    Returns the flags, password hashes and rules of a user.",
		"LIST",
		"    Lists all users with their rules, in ACL file format.",
		"LOAD",
		"    Replaces all users with those in the ACL file.",
		"LOG [<count> | RESET]",
		"    Returns recent denied commands and failed logins, or clears that log.",
		"SAVE",
		"    Writes all users to the ACL file.",
		"SETUSER <username> <rule> [<rule> ...]",
		"    Creates a user or modifies its rules.",
		"USERS",
		"    Lists all user names.",
		"WHOAMI",
		"    Returns the user name of this connection.")
}

func aclWhoAmI(c session.Client, _ [][]byte, w *resp.Writer) { w.BulkString(c.User().Name) }

func aclCat(c session.Client, args [][]byte, w *resp.Writer) {
	list := rights.Categories
	switch len(args) {
	case 2:
	case 3:
		var ok bool
		if list, ok = c.Host().Accounts.Commands().In(string(args[2])); !ok {
			w.Error(fmt.Sprintf("ERR Unknown category '%.128s'", args[2]))
			return
		}
	default:
		wrongSubcommand(w, "ACL", args)
		return
	}
	writeBulks(w, list)
}

// wrongSubcommand writes the error for an unknown subcommand or a wrong number of arguments.
func wrongSubcommand(w *resp.Writer, container string, args [][]byte) {
	w.Error(fmt.Sprintf("ERR unknown subcommand or wrong number of arguments for '%s'. Try %s HELP.", resp.Shortened(args[1], resp.ShownBytes), container))
}

func writeBulks(w *resp.Writer, list []string) {
	w.Array(len(list))
	for _, text := range list {
		w.BulkString(text)
	}
}

func aclUsers(c session.Client, _ [][]byte, w *resp.Writer) {
	list := c.Host().Accounts.List()
	w.Array(len(list))
	for _, u := range list {
		w.BulkString(u.Name)
	}
}

func aclList(c session.Client, _ [][]byte, w *resp.Writer) {
	list := c.Host().Accounts.List()
	w.Array(len(list))
	for _, u := range list {
		w.BulkString(u.Line())
	}
}

func aclGetUser(c session.Client, args [][]byte, w *resp.Writer) {
	u := c.Host().Accounts.Find(string(args[2]))
	if u == nil {
		w.Null()
		return
	}
	// The reply has more fields than Redis's only for users that need them.
	bound, selectorFields := u.Rights.Bound(), 3
	if bound {
		selectorFields++
	}
	limited := u.Quota != acl.Quota{}
	if limited {
		w.Map(5 + selectorFields)
	} else {
		w.Map(3 + selectorFields)
	}
	w.BulkString("flags")
	flags := u.Flags()
	w.Set(len(flags))
	for _, flag := range flags {
		w.BulkString(flag)
	}
	w.BulkString("passwords")
	writeBulks(w, u.Passwords())
	selectors := u.Selectors()
	writeSelector(w, selectors[0], bound)
	w.BulkString("selectors")
	w.Array(len(selectors) - 1)
	for _, s := range selectors[1:] {
		w.Map(selectorFields)
		writeSelector(w, s, bound)
	}
	if limited {
		w.BulkString(acl.ConnectionsRule)
		w.Int(int64(u.Quota.Connections))
		w.BulkString(acl.RateRule)
		w.Int(int64(u.Quota.Rate))
	}
}

// writeSelector writes the fields of a selector for ACL GETUSER.
func writeSelector(w *resp.Writer, s *rights.Selector, withDatabases bool) {
	for _, f := range []struct {
		name  string
		rules []string
	}{{"commands", s.Commands()}, {"keys", s.Keys()}, {"channels", s.Channels()}} {
		w.BulkString(f.name)
		w.BulkString(strings.Join(f.rules, " "))
	}
	if withDatabases {
		w.BulkString("databases")
		w.BulkString(strings.TrimPrefix(s.Databases(), "resetdbs"))
	}
}

func aclDryRun(c session.Client, args [][]byte, w *resp.Writer) {
	u := c.Host().Accounts.Find(string(args[2]))
	if u == nil {
		w.Error(fmt.Sprintf("ERR User '%s' not found", args[2]))
		return
	}
	args = args[3:]
	e := c.Host().Table.Called(args)
	if e == nil {
		w.Error(fmt.Sprintf("ERR Command '%s' not found", args[0]))
		return
	}
	if !e.Descriptor.ArityOK(len(args)) {
		w.Error("ERR wrong number of arguments for '" + e.Name + "' command")
		return
	}
	switch denied, at := c.Judge(u, e, args); denied {
	case rights.Allowed:
		w.Simple(reply.OK)
	case rights.DeniedDatabase:
		w.BulkString(fmt.Sprintf("User %s has no permissions to access database %s", u.Name, args[at]))
	case rights.DeniedKey:
		w.BulkString(u.Denied("access", string(args[at]), "key"))
	case rights.DeniedChannel:
		w.BulkString(u.Denied("access", string(args[at]), "channel"))
	default:
		w.BulkString(u.Denied("run", e.Name, "command"))
	}
}

// The default and the maximum length of an ACL GENPASS password, in bits.
const defaultPasswordBits, maxPasswordBits = 256, 4096

func aclGenPass(_ session.Client, args [][]byte, w *resp.Writer) {
	bits := int64(defaultPasswordBits)
	if len(args) > 3 {
		wrongSubcommand(w, "ACL", args)
		return
	}
	if len(args) == 3 {
		var ok bool
		if bits, ok = value.ParseInt(args[2]); !ok {
			w.Error(reply.NotInteger)
			return
		}
	}
	if bits <= 0 || bits > maxPasswordBits {
		w.Error(fmt.Sprintf("ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to %d", maxPasswordBits))
		return
	}
	drawn := make([]byte, maxPasswordBits/8)
	_, _ = rand.Read(drawn) // never fails
	w.BulkString(hex.EncodeToString(drawn)[:(bits+3)/4])
}

// defaultACLLogCount is the number of entries that ACL LOG returns by default.
const defaultACLLogCount = 10

func aclLog(c session.Client, args [][]byte, w *resp.Writer) {
	log, limit := &c.Host().Accounts.Log, int64(defaultACLLogCount)
	switch {
	case len(args) > 3:
		wrongSubcommand(w, "ACL", args)
		return
	case len(args) == 3 && resp.IsWord(args[2], "RESET"):
		log.Reset()
		w.Simple(reply.OK)
		return
	case len(args) == 3:
		var ok bool
		if limit, ok = value.ParseInt(args[2]); !ok {
			w.Error(reply.NotInteger)
			return
		}
	}
	list := log.List(limit)
	w.Array(len(list))
	for _, e := range list {
		w.Map(10)
		w.BulkString("count")
		w.Int(e.Count)
		for _, f := range [][2]string{{"reason", e.Reason}, {"context", e.Context}, {"object", e.Object}, {"username", e.User}} {
			w.BulkString(f[0])
			w.BulkString(f[1])
		}
		w.BulkString("age-seconds")
		w.Double(float64(time.Since(e.At).Milliseconds()) / 1000)
		w.BulkString("client-info")
		w.BulkString(e.Client)
		for _, f := range []struct {
			name  string
			value int64
		}{{"entry-id", e.ID}, {"timestamp-created", e.Created.UnixMilli()}, {"timestamp-last-updated", e.At.UnixMilli()}} {
			w.BulkString(f.name)
			w.Int(f.value)
		}
	}
}

func aclSetUser(c session.Client, args [][]byte, w *resp.Writer) {
	name := string(args[2])
	if err := acl.CheckName(name); err != nil {
		w.Error("ERR " + err.Error())
		return
	}
	words := make([]string, len(args)-3)
	for i, a := range args[3:] {
		words[i] = string(a)
	}
	list, open := acl.Merge(words)
	if open != "" {
		w.Error(fmt.Sprintf("ERR Unmatched parenthesis in acl selector starting at '%s'.", open))
		return
	}
	h := c.Host()
	seen, isEdit := c.Seen()
	c.ChangeUsers([]string{name}, func(existing []*acl.User) ([]*acl.User, error) {
		if isEdit && !isAsSeen(existing, seen) {
			return nil, userConflict(existing, seen)
		}
		rules := h.Rules()
		if len(existing) == 0 {
			if count := h.Accounts.Len(); count >= acl.MaxUsers {
				return nil, fmt.Errorf("There are %d users already", count)
			}
			existing = append(existing, rules.New(name))
		}
		u, err := rules.Apply(existing[0], list)
		if err != nil {
			return nil, err
		}
		if isEdit && len(u.Passwords()) > 0 && slices.Equal(u.Passwords(), existing[0].Passwords()) {
			u = u.WithPasswordsOf(existing[0]) // the editor sends "reset", which would forget a rotation
		}
		return []*acl.User{u}, nil
	}, func(w *resp.Writer) { w.Simple(reply.OK) })
}

// isAsSeen reports whether a user has the line that the console has shown. existing has the user, unless it does not exist.
func isAsSeen(existing []*acl.User, seen string) bool {
	if len(existing) == 0 {
		return seen == ""
	}
	return len(existing) == 1 && existing[0].Line() == seen
}

// userConflict returns the error for an edit whose user is not as seen.
func userConflict(existing []*acl.User, seen string) error {
	switch {
	case len(existing) == 0:
		return errors.New("the user no longer exists")
	case seen == "":
		return errors.New("the user already exists: choose another name, or edit that user")
	}
	return errors.New("the user was changed by another client")
}

func aclDelUser(c session.Client, args [][]byte, w *resp.Writer) {
	names := make([]string, len(args)-2)
	for i, name := range args[2:] {
		names[i] = string(name)
	}
	if slices.Contains(names, acl.DefaultName) {
		w.Error("ERR The 'default' user cannot be removed")
		return
	}
	deleted := 0
	seen, isEdit := c.Seen()
	c.ChangeUsers(names, func(existing []*acl.User) ([]*acl.User, error) {
		if isEdit && !isAsSeen(existing, seen) {
			return nil, userConflict(existing, seen)
		}
		deleted = len(existing)
		return nil, nil
	}, func(w *resp.Writer) { w.Int(int64(deleted)) })
}

const noACLFile = "ERR This Redis instance is not configured to use an ACL file. You may want to specify users via the ACL SETUSER command and then issue a CONFIG REWRITE (assuming you have a Redis configuration file set) in order to store users in the Redis configuration."

func aclLoad(c session.Client, _ [][]byte, w *resp.Writer) {
	if c.Host().Config.Load().ACLFile == "" {
		w.Error(noACLFile)
		return
	}
	c.LoadUsers(func(w *resp.Writer) { w.Simple(reply.OK) })
}

func aclSave(c session.Client, _ [][]byte, w *resp.Writer) {
	h := c.Host()
	if h.Config.Load().ACLFile == "" {
		w.Error(noACLFile)
		return
	}
	var err error
	c.Work(func() { err = h.Users.SaveFile(context.Background()) }, func(w *resp.Writer) {
		if err != nil {
			h.Log.Error("the aclfile cannot be written", "error", err)
			w.Error("ERR There was an error trying to save the ACLs. Please check the server logs for more information")
			return
		}
		w.Simple(reply.OK)
	})
}
